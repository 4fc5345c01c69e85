//! Reads and changes the settings of a topic, a group or the cluster.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, ensure};
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use kafka_protocol::messages::{
    DescribeConfigsRequest, IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse,
    ListConfigResourcesRequest,
};

use crate::cluster::{Cluster, text};
use crate::connection::check;
use hutong_protocol::kafka::admin_fields::ONLY_SET_TAG;
use hutong_protocol::model::WITHOUT_EFFECT;
use hutong_protocol::model::units::setting_with_unit;

/// The operations of `IncrementalAlterConfigs` that are used here.
const OPERATION_SET: i8 = 0;
const OPERATION_DELETE: i8 = 1;

/// Kafka's numbers for where a value comes from.
pub(crate) const SOURCE_TOPIC: i8 = 1;
const SOURCE_CLUSTER: i8 = 3;
pub const SOURCE_START: i8 = 4;
const SOURCE_DEFAULT: i8 = 5;
pub(crate) const SOURCE_GROUP: i8 = 8;

/// The number of topics or groups in one request. Each gets dozens of settings.
pub(crate) const RESOURCES_PER_REQUEST: usize = 100;

/// A setting with the value that is in effect.
pub type Described = DescribeConfigsResourceResult;

/// A resource that has settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Of<'a> {
    Topic(&'a str),
    Group(&'a str),
    /// All brokers.
    Cluster,
    /// A broker, by its id.
    Broker(&'a str),
}

impl<'a> Of<'a> {
    /// Kafka's resource type and name.
    fn resource(self) -> (i8, &'a str) {
        match self {
            Of::Topic(name) => (2, name),
            Of::Cluster => (4, ""),
            Of::Broker(id) => (4, id),
            Of::Group(id) => (32, id),
        }
    }
}

/// Makes all the changes, or none. A setting without a value goes back to its default.
pub fn alter<'a>(
    cluster: &mut Cluster,
    of: Of<'_>,
    changes: impl IntoIterator<Item = (&'a str, Option<&'a str>)>,
) -> Result<()> {
    ask_to_alter(cluster, of, changes, false)
}

/// Fails if the cluster would refuse these changes. It makes none.
pub fn validate<'a>(
    cluster: &mut Cluster,
    of: Of<'_>,
    changes: impl IntoIterator<Item = (&'a str, Option<&'a str>)>,
) -> Result<()> {
    ask_to_alter(cluster, of, changes, true)
}

/// Sends changes of settings to the controller. With `validate_only`, it only checks them.
pub fn ask_to_alter<'a>(
    cluster: &mut Cluster,
    of: Of<'_>,
    changes: impl IntoIterator<Item = (&'a str, Option<&'a str>)>,
    validate_only: bool,
) -> Result<()> {
    let request = IncrementalAlterConfigsRequest::default()
        .with_resources(vec![to_alter(of, changes)])
        .with_validate_only(validate_only);
    send_changes(cluster, &request).map(drop)
}

/// The part of a request that changes the settings of one resource.
pub(crate) fn to_alter<'a>(
    of: Of<'_>,
    changes: impl IntoIterator<Item = (&'a str, Option<&'a str>)>,
) -> AlterConfigsResource {
    let configs = changes.into_iter().map(|(name, value)| {
        let operation = if value.is_some() { OPERATION_SET } else { OPERATION_DELETE };
        let config = AlterableConfig::default().with_name(text(name));
        config.with_config_operation(operation).with_value(value.map(text))
    });
    let (kind, name) = of.resource();
    let resource = AlterConfigsResource::default().with_resource_type(kind);
    resource.with_resource_name(text(name)).with_configs(configs.collect())
}

/// Sends a request to the controller, and fails if it refuses a part.
pub(crate) fn send_changes(
    cluster: &mut Cluster,
    request: &IncrementalAlterConfigsRequest,
) -> Result<IncrementalAlterConfigsResponse> {
    let answer = cluster.ask_controller(request, |answer| {
        answer.responses.iter().map(|resource| resource.error_code).collect()
    })?;
    ensure!(!answer.responses.is_empty(), "the answer is empty");
    for result in &answer.responses {
        check(result.error_code, result.error_message.as_ref())?;
    }
    Ok(answer)
}

/// Reads the settings of each resource, and returns them or an error with the resource's name.
/// Settings that have no effect in Hutong are only included if somebody has set them. All
/// resources must be of one kind.
pub fn describe(
    cluster: &mut Cluster,
    all: &[Of<'_>],
) -> Result<Vec<(String, Result<Vec<Described>>)>> {
    ask(cluster, all, None, WhichSettings::WithEffect)
}

/// Like [`describe`], but only for the settings that somebody has set. That costs far less.
pub(crate) fn describe_set(
    cluster: &mut Cluster,
    all: &[Of<'_>],
) -> Result<Vec<(String, Result<Vec<Described>>)>> {
    ask(cluster, all, None, WhichSettings::Set)
}

/// Reads the settings that each resource has of its own, and doesn't inherit. All resources must be
/// of one kind.
pub fn own(
    cluster: &mut Cluster,
    all: &[Of<'_>],
) -> Result<BTreeMap<String, BTreeMap<String, String>>> {
    let kind = all.first().copied().unwrap_or(Of::Cluster);
    let found = describe_set(cluster, all)?.into_iter().map(|(name, told)| {
        let set = told?.into_iter().filter(|setting| is_own(kind, setting));
        Ok((
            name,
            set.filter_map(|setting| Some((setting.name.to_string(), setting.value?.to_string())))
                .collect(),
        ))
    });
    found.collect::<Result<_>>().context("can't read the settings (DESCRIBE_CONFIGS)")
}

/// Reads the settings of all brokers that their nodes were started with, also where a command's
/// value hides them.
pub fn started_with(cluster: &mut Cluster) -> Result<BTreeMap<String, String>> {
    let (kind, name) = Of::Cluster.resource();
    let resource = DescribeConfigsResource::default().with_configuration_keys(None);
    let resource = resource.with_resource_type(kind).with_resource_name(text(name));
    let request = DescribeConfigsRequest::default().with_include_synonyms(true);
    let told = cluster.any().send(&request.with_resources(vec![resource]))?.results.pop();
    let told = told.context("the answer is empty")?;
    check(told.error_code, told.error_message.as_ref())
        .context("can't read the settings (DESCRIBE_CONFIGS)")?;
    let started = told.configs.into_iter().filter_map(|setting| {
        let synonym = setting.synonyms.into_iter().find(|it| it.source == SOURCE_START)?;
        Some((setting.name.to_string(), synonym.value?.to_string()))
    });
    Ok(started.collect())
}

/// The groups that may have settings of their own. Kafka before 4.1 doesn't list them.
pub fn groups(cluster: &mut Cluster) -> Result<Vec<String>> {
    if cluster.any().version::<ListConfigResourcesRequest>().unwrap_or(0) == 0 {
        return Ok(Vec::new());
    }
    let (group_type, _) = Of::Group("").resource();
    let kinds = vec![group_type];
    let answer =
        cluster.any().send(&ListConfigResourcesRequest::default().with_resource_types(kinds))?;
    check(answer.error_code, None).context("can't list the consumer groups (DESCRIBE_CONFIGS)")?;
    Ok(answer.config_resources.iter().map(|resource| resource.resource_name.to_string()).collect())
}

/// Reads the settings with these names, or all settings. This costs far less than [`describe`]
/// because it skips the documentation, but it can't filter out settings that have no effect.
pub(crate) fn values(
    cluster: &mut Cluster,
    all: &[Of<'_>],
    names: Option<&[&str]>,
) -> Result<BTreeMap<String, Result<Vec<Described>>>> {
    ask(cluster, all, names, WhichSettings::All).map(BTreeMap::from_iter)
}

/// Which settings of a resource are read.
#[derive(Clone, Copy, PartialEq)]
enum WhichSettings {
    All,
    /// Those that have an effect, or are set.
    WithEffect,
    Set,
}

fn ask(
    cluster: &mut Cluster,
    all: &[Of<'_>],
    names: Option<&[&str]>,
    wanted: WhichSettings,
) -> Result<Vec<(String, Result<Vec<Described>>)>> {
    let keys = names.map(|names| Vec::from_iter(names.iter().map(|name| text(name))));
    let mut found = Vec::new();
    // The documentation says which settings have no effect. It is most of a response, and the same
    // for all resources of a kind, so it is only requested until one has been described.
    let mut idle = BTreeSet::new();
    let mut needs_documentation = wanted == WhichSettings::WithEffect;
    for some in all.chunks(RESOURCES_PER_REQUEST) {
        let resources = some.iter().map(|of| of.resource()).map(|(kind, name)| {
            let resource = DescribeConfigsResource::default().with_configuration_keys(keys.clone());
            resource.with_resource_type(kind).with_resource_name(text(name))
        });
        let mut request =
            DescribeConfigsRequest::default().with_include_documentation(needs_documentation);
        if wanted == WhichSettings::Set {
            request.unknown_tagged_fields.insert(ONLY_SET_TAG, bytes::Bytes::new());
        }
        // Kafka's brokers only describe themselves.
        let connection = match some[0] {
            Of::Broker(id) => cluster.broker(id.parse()?)?,
            _ => cluster.any(),
        };
        for told in connection.send(&request.with_resources(resources.collect()))?.results {
            let settings = check(told.error_code, told.error_message.as_ref());
            if settings.is_ok() && std::mem::take(&mut needs_documentation) {
                let without_effect = told.configs.iter().filter(|setting| is_idle(setting));
                idle.extend(without_effect.map(|setting| text(&setting.name)));
            }
            let is_wanted = |setting: &Described| {
                is_set(setting) || wanted != WhichSettings::Set && !idle.contains(&setting.name)
            };
            found.push((
                told.resource_name.to_string(),
                settings.map(|()| kept(told.configs, is_wanted)),
            ));
        }
    }
    Ok(found)
}

/// Returns the settings among `names` that the broker accepts but ignores, each with the broker's
/// reason if it gives one. Kafka has no such settings.
pub fn without_effect<'a>(
    cluster: &mut Cluster,
    of: Of<'_>,
    names: impl Iterator<Item = &'a str>,
) -> Result<Vec<(&'a str, Option<String>)>> {
    let mut names = names.peekable();
    if names.peek().is_none() {
        return Ok(Vec::new());
    }
    // The controller is asked, because it is the first to know of a change. A description of the
    // whole cluster only lists settings that are set, so the controller's own broker settings are
    // read in its place.
    let id = cluster.controller_id()?.to_string();
    let (kind, name) = if of == Of::Cluster { Of::Broker(&id) } else { of }.resource();
    let resource = DescribeConfigsResource::default().with_configuration_keys(None);
    let resource = resource.with_resource_type(kind).with_resource_name(text(name));
    let request = DescribeConfigsRequest::default().with_include_documentation(true);
    let told = cluster.controller()?.send(&request.with_resources(vec![resource]))?.results.pop();
    let all = told.context("the answer is empty")?.configs;
    let is_hutong =
        all.iter().any(|setting| setting.name.starts_with("hutong.") || is_idle(setting));
    let idle =
        names.filter_map(|name| match all.iter().find(|setting| setting.name.as_str() == name) {
            Some(setting) => {
                let why = setting.documentation.as_ref()?.split_once(": ");
                is_idle(setting)
                    .then(|| (name, why.map(|(_, why)| why.trim_end_matches('.').into())))
            }
            // Hutong doesn't describe all of the settings that it ignores.
            None => is_hutong.then_some((name, None)),
        });
    Ok(idle.collect())
}

fn is_idle(setting: &Described) -> bool {
    setting.documentation.as_ref().is_some_and(|text| text.starts_with(WITHOUT_EFFECT))
}

/// The wanted settings, in the order of their names.
fn kept(all: Vec<Described>, is_wanted: impl Fn(&Described) -> bool) -> Vec<Described> {
    // The strings are copied, because slices of the response would keep all of it in memory.
    let copy = |setting: Described| {
        let copy = Described::default()
            .with_name(text(&setting.name))
            .with_config_source(setting.config_source);
        let copy = copy.with_is_sensitive(setting.is_sensitive).with_read_only(setting.read_only);
        copy.with_value(setting.value.as_deref().map(text))
    };
    let mut kept = Vec::from_iter(all.into_iter().filter(is_wanted).map(copy));
    kept.sort_by(|left, right| left.name.cmp(&right.name));
    kept
}

/// Whether a setting has a value that somebody has set, and not its default.
pub fn is_set(setting: &Described) -> bool {
    setting.config_source != SOURCE_DEFAULT
}

/// Whether a resource has a setting of its own, and doesn't inherit it.
pub fn is_own(of: Of<'_>, setting: &Described) -> bool {
    let own = match of {
        Of::Topic(_) => SOURCE_TOPIC,
        Of::Group(_) => SOURCE_GROUP,
        Of::Cluster | Of::Broker(_) => SOURCE_CLUSTER,
    };
    setting.config_source == own
}

/// The value of the setting with this name.
pub fn value_of<'left>(settings: &'left [Described], name: &str) -> Option<&'left str> {
    settings.iter().find(|setting| setting.name.as_str() == name)?.value.as_deref()
}

/// A setting's value with a unit such as `7d`, if it has one that fits.
pub fn with_unit(setting: &Described) -> Option<String> {
    setting_with_unit(&setting.name, setting.value.as_deref()?)
}

/// A setting's value as it is shown.
pub fn value(setting: &Described) -> String {
    match &setting.value {
        Some(value) => value.to_string(),
        None if setting.is_sensitive => "(hidden)".to_owned(),
        None => "(none)".to_owned(),
    }
}

/// Where the setting was made. The numbers are those of Kafka's `ConfigSource`.
pub fn source(setting: &Described) -> &'static str {
    match setting.config_source {
        SOURCE_TOPIC => "topic",
        2 => "broker, at run time",
        SOURCE_CLUSTER => "all brokers, at run time",
        SOURCE_START => "broker, at start",
        SOURCE_DEFAULT => "default",
        SOURCE_GROUP => "group",
        _ => "unknown",
    }
}
