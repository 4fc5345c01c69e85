//! Checks who can get at a node's data, over the network and on this host.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use serde_json::json;

use super::report::Check;
use hutong_node::access::exposure;
use hutong_node::data_dir::group_dir;
use hutong_protocol::model::ids::CATALOG_GROUP;

const LISTENERS: &str = "security.listeners";

/// The checks of a data directory, which needn't exist yet.
pub fn checks(directory: &Path) -> Vec<Check> {
    let catalog = group_dir(directory, CATALOG_GROUP);
    if matches!(catalog.try_exists(), Ok(false)) {
        return vec![Check::unknown(LISTENERS, "no node has run on this directory")];
    }
    vec![listeners(directory), catalog_mode(directory, &catalog)]
}

fn listeners(directory: &Path) -> Check {
    let exposure = match exposure::of_last_start(directory) {
        Ok(exposure) => exposure,
        Err(why) => return Check::unknown(LISTENERS, why),
    };
    let Some(findings) = exposure.findings() else {
        return Check::ok(LISTENERS, "the last start reported none that is open to other machines");
    };
    let check = match exposure.is_meant {
        true => Check::ok(LISTENERS, format!("--insecure: {findings}")),
        false => Check::warn(
            LISTENERS,
            findings,
            format!(
                "the node was open to other machines at its last start. If that is meant, say \
                 --insecure. These two lines close it:\n  {}",
                exposure.cure.join("\n  ")
            ),
        ),
    };
    check.with(json!(exposure))
}

fn catalog_mode(directory: &Path, catalog: &Path) -> Check {
    const NAME: &str = "security.catalog";
    let lets_all_in =
        |path: &Path| path.metadata().is_ok_and(|metadata| metadata.mode() & 0o001 != 0);
    if lets_all_in(directory) && lets_all_in(catalog) {
        let advice = format!("it has the keys of all users: chmod 700 {}", directory.display());
        return Check::warn(NAME, "its directory is open to all users of this host", advice);
    }
    Check::ok(NAME, "its directory is closed to other users of this host")
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    use super::super::report::Level;
    use super::*;
    use hutong_node::config::security::exposure::{Exposure, Risk};

    #[test]
    fn the_last_start_and_the_mode_of_the_directory_decide() {
        let dir = std::env::temp_dir().join(format!("hutong-exposed-{}", std::process::id()));
        assert!(checks(&dir)[0].value.starts_with("unknown"));
        let catalog = group_dir(&dir, CATALOG_GROUP);
        fs::create_dir_all(&catalog).unwrap();
        let listeners = vec![("OUTSIDE".into(), vec![Risk::NoLogin])];
        let open = Exposure { listeners, is_meant: false, cure: vec!["one".into(), "two".into()] };
        let after = |start: Exposure| {
            exposure::report(&start, &dir);
            checks(&dir).remove(0)
        };
        let warned = after(open.clone());
        assert_eq!(warned.value, "the listener OUTSIDE needs no login");
        assert!(warned.level == Level::Warn && warned.advice.unwrap().ends_with("  one\n  two"));
        let meant = after(Exposure { is_meant: true, ..open });
        assert!(meant.level == Level::Ok && meant.value.contains("OUTSIDE"));
        assert!(!after(Exposure::default()).value.contains("OUTSIDE"));
        fs::set_permissions(&catalog, fs::Permissions::from_mode(0o755)).unwrap();
        for (mode, level) in [(0o755, Level::Warn), (0o700, Level::Ok)] {
            fs::set_permissions(&dir, fs::Permissions::from_mode(mode)).unwrap();
            assert_eq!(checks(&dir)[1].level, level);
        }
        fs::remove_dir_all(&dir).unwrap();
    }
}
