//! `hutong cert create-secrets`, with which the Helm chart makes its Kubernetes secrets. A Helm
//! template would make new secrets at each rendering, and the container image has no other program
//! that could make them.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Error, Result, bail};
use clap::Args;
use serde_json::{Value, json};

use super::create::{NodeWithCa, host, with_own_ca};
use crate::output::print;
use hutong_client::login::random;
use hutong_protocol::model::text::printable;
use hutong_tls::https;
use hutong_tls::pem::Pem;

/// The directory in which Kubernetes mounts a pod's service account.
const ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const TIMEOUT: Duration = Duration::from_secs(30);
const DAYS: u16 = 3650;

#[derive(Debug, Args)]
#[command(
    about = "In a pod of Kubernetes, make the secrets that the chart needs",
    long_about = "In a pod of Kubernetes, make the secrets that the chart needs. A secret that \
                  exists stays as it is. Each certificate is valid for ten years, and has a CA of \
                  its own whose key isn't kept.\n\n\
                  Example:\n\n  \
                  hutong cert create-secrets --certificate tls --host '*.hutong.shop.svc'"
)]
pub struct SecretsArgs {
    /// A secret with tls.crt, tls.key and ca.crt; may be given again for others
    #[arg(long, value_name = "NAME", requires = "host")]
    certificate: Vec<String>,
    /// The names in these certificates
    #[arg(long, value_name = "HOST,...", value_delimiter = ',', value_parser = host)]
    host: Vec<String>,
    /// A secret with a random password
    #[arg(long, value_name = "NAME", required_unless_present = "certificate")]
    random_password: Option<String>,
}

/// Creates those of the named Kubernetes secrets that don't exist yet.
pub fn run(args: &SecretsArgs) -> Result<()> {
    for name in &args.certificate {
        let NodeWithCa { certificate, key, ca } = with_own_ca(&args.host, DAYS)?;
        create(name, &json!({"tls.crt": certificate, "tls.key": key, "ca.crt": ca}))?;
    }
    if let Some(name) = &args.random_password {
        let password = format!("{:032x}", u128::from_be_bytes(random().map_err(Error::msg)?));
        create(name, &json!({"password": password}))?;
    }
    Ok(())
}

fn create(name: &str, data: &Value) -> Result<()> {
    let variable =
        |name| std::env::var(name).with_context(|| format!("run this in a pod, which has {name}"));
    let read = |file| {
        let text = std::fs::read_to_string(Path::new(ACCOUNT).join(file));
        text.with_context(|| format!("give the pod a service account, which has {ACCOUNT}/{file}"))
    };
    let host = variable("KUBERNETES_SERVICE_HOST")?;
    let port = variable("KUBERNETES_SERVICE_PORT")?;
    let host = if host.contains(':') { format!("[{host}]") } else { host };
    let url = format!("https://{host}:{port}/api/v1/namespaces/{}/secrets", read("namespace")?);
    let roots = Pem::read(&Path::new(ACCOUNT).join("ca.crt"))?.certificates_der()?;
    let secret = json!({
        "apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "stringData": data
    });
    // The client ignores proxy settings, as it does for loopback: the Kubernetes API server is
    // reached directly.
    let mut response = https::agent(Some(roots), true, TIMEOUT)
        .post(&url)
        .header("Authorization", format!("Bearer {}", read("token")?.trim()))
        .content_type("application/json")
        .send(secret.to_string())
        .with_context(|| format!("can't reach Kubernetes at {host}:{port}"))?;
    if response.status().is_success() {
        return print(&format!("secret {name} created\n"));
    }
    let refusal: Value =
        serde_json::from_slice(&response.body_mut().read_to_vec()?).unwrap_or_default();
    if refusal["reason"] == "AlreadyExists" {
        return print(&format!("secret {name} exists\n"));
    }
    let why = refusal["message"].as_str().map_or(response.status().to_string(), printable);
    bail!("can't create the secret {name}: {why}")
}
