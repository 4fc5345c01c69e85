//! UpdateFeatures: Kafka's request for raising the cluster's feature level
//! (`kafka-features.sh upgrade`).
//!
//! To Kafka's tools the level is the feature `hutong.level`. `transaction.version` tells producers
//! which protocol to use, and can be raised and lowered. `group.version` and `share.version` each
//! have one fixed level.

use kafka_protocol::messages::update_features_request::FeatureUpdateKey;
use kafka_protocol::messages::update_features_response::UpdatableFeatureResult;
use kafka_protocol::messages::{UpdateFeaturesRequest, UpdateFeaturesResponse};

use crate::metadata::Command;
use crate::shard::api::admin::{Admin, EntryRefusal, Response, each_once, named_twice, text};
use crate::shard::boundary::request_ids::RequestContext;
use crate::shard::cluster::catalog_control::CommandWaiter;
use crate::shard::cluster::level::held_up;
use hutong_protocol::kafka::api::{
    GROUP_VERSION, LEVEL_FEATURE, SHARE_VERSION, TRANSACTION_VERSION,
};
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::model::release::FeatureLevel;

/// The first version that has no result for each feature: the first error stands for all.
const ONE_RESULT_FROM: i16 = 2;

/// Kafka's number for an update that may only raise a feature.
const UPGRADE: i8 = 1;

/// The action that an update of a feature requires.
enum FeatureAction {
    Raise(FeatureLevel),
    Propose(Command),
}

impl Admin<'_> {
    /// Handles an UpdateFeatures request. If it asks for a higher feature level, returns that level
    /// and the waiter for the result, so that the caller can raise it.
    pub(crate) fn update_features(
        &mut self,
        request_context: RequestContext,
        request: &UpdateFeaturesRequest,
    ) -> Option<(FeatureLevel, CommandWaiter)> {
        if let Err(code) = self.rights().cluster() {
            let response = UpdateFeaturesResponse::default().with_error_code(code.code());
            self.connections.respond(request_context, &response);
            return None;
        }
        let asked = each_once(&request.feature_updates, |update| update.feature.as_str());
        let mut wanted = Vec::new();
        let mut results = Vec::new();
        for (part, (update, again)) in asked.into_iter().enumerate() {
            let step = match update.feature.as_str() {
                _ if again => Err(named_twice()),
                TRANSACTION_VERSION => self.asked_transaction_version(update),
                _ => self.asked_level(update).map(|to| to.map(FeatureAction::Raise)),
            };
            let (code, message) = match step {
                Ok(None) => (ErrorCode::NONE, None),
                Ok(Some(FeatureAction::Raise(to))) if request.validate_only => {
                    match held_up(self.config, &self.control.catalog, self.peers, to) {
                        None => (ErrorCode::NONE, None),
                        Some(why) => (ErrorCode::INVALID_UPDATE_VERSION, Some(text(&why))),
                    }
                }
                Ok(Some(_)) if request.validate_only => (ErrorCode::NONE, None),
                Ok(Some(step)) => {
                    wanted.push((part, step));
                    (ErrorCode::REQUEST_TIMED_OUT, None)
                }
                Err((code, why)) => (code, Some(text(&why))),
            };
            results.push(
                UpdatableFeatureResult::default()
                    .with_feature(update.feature.clone())
                    .with_error_code(code.code())
                    .with_error_message(message),
            );
        }
        if refuse_all_or_none(&mut results) {
            wanted.clear();
        }
        let response = UpdateFeaturesResponse::default().with_results(results);
        let response = Response::UpdateFeatures(response.with_error_message(None));
        let deadline = self.deadline_after(request.timeout_ms);
        let requests = &mut *self.requests;
        let connections = &mut *self.connections;
        let id = requests.begin(request_context, deadline, response, wanted.len(), connections);
        requests.answer_if_complete(id, connections);
        let mut raise = None;
        for (part, step) in wanted {
            let waiter = CommandWaiter::Admin { request: id, part };
            match step {
                FeatureAction::Raise(to) => raise = Some((to, waiter)),
                FeatureAction::Propose(command) => {
                    self.control.propose(command, waiter, self.cluster, self.groups, self.outputs);
                }
            }
        }
        raise
    }

    /// The command that sets the `transaction.version` which an update asks for. `None` if the
    /// cluster has that version already.
    fn asked_transaction_version(
        &self,
        update: &FeatureUpdateKey,
    ) -> Result<Option<FeatureAction>, EntryRefusal> {
        let refused = |why: String| Err((ErrorCode::INVALID_UPDATE_VERSION, why));
        let from = self.control.catalog.transaction_version();
        let to = update.max_version_level;
        let command = Command::SetTransactionVersion(to);
        match self.control.catalog.check(&command) {
            _ if to == from => Ok(None),
            Err(error) => refused(error.to_string()),
            Ok(()) if (to > from) == is_upgrade(update) => {
                Ok(Some(FeatureAction::Propose(command)))
            }
            Ok(()) => {
                let way = if to > from { "an upgrade" } else { "a downgrade" };
                refused(format!("{TRANSACTION_VERSION} is {from}: ask for {to} as {way}"))
            }
        }
    }

    /// The feature level that an update asks for. `None` if the cluster has that level already.
    fn asked_level(&self, update: &FeatureUpdateKey) -> Result<Option<FeatureLevel>, EntryRefusal> {
        let refused = |why: String| Err((ErrorCode::INVALID_UPDATE_VERSION, why));
        let wanted = update.max_version_level;
        let feature = update.feature.as_str();
        let (finalized, newest) = match feature {
            LEVEL_FEATURE => (self.control.catalog.level().0, self.config.release.level.0),
            GROUP_VERSION => (1, 1),
            SHARE_VERSION => (2, 2),
            _ => return refused(format!("there is no feature '{feature}'")),
        };
        match u16::try_from(wanted) {
            Ok(to) if to == finalized => Ok(None),
            Ok(to) if to > newest => refused(format!(
                "{feature} can be {newest} at most: this node runs {}",
                self.config.release
            )),
            Ok(to) if to > finalized && is_upgrade(update) => Ok(Some(FeatureLevel(to))),
            Ok(to) if to > finalized => refused(format!("{feature} {to} is an upgrade")),
            _ => refused(format!("{feature} is {finalized}, and never falls")),
        }
    }
}

fn is_upgrade(update: &FeatureUpdateKey) -> bool {
    update.upgrade_type == UPGRADE && !update.allow_downgrade
}

/// As with Kafka, all updates of a request are made or none. Returns whether they are refused.
fn refuse_all_or_none(results: &mut [UpdatableFeatureResult]) -> bool {
    let waits = ErrorCode::REQUEST_TIMED_OUT.code();
    let refused = results.iter().find(|result| ![0, waits].contains(&result.error_code));
    let Some(refused) = refused else { return false };
    // The newest version of the response only has the first error, so each error must name the real
    // cause.
    let cause = refused.error_message.as_deref().unwrap_or_default();
    let why = format!("not changed, since another update of the request was refused: {cause}");
    for result in results.iter_mut().filter(|result| result.error_code == waits) {
        result.error_code = ErrorCode::INVALID_UPDATE_VERSION.code();
        result.error_message = Some(text(&why));
    }
    true
}

/// Converts the response to the form of this version. Newer versions have one error for all
/// features.
pub(super) fn in_version(
    response: &UpdateFeaturesResponse,
    version: i16,
) -> UpdateFeaturesResponse {
    let mut response = response.clone();
    if version >= ONE_RESULT_FROM {
        let results = std::mem::take(&mut response.results);
        if let Some(failed) = results.into_iter().find(|result| result.error_code != 0) {
            response.error_code = failed.error_code;
            response.error_message = failed.error_message;
        }
    }
    response
}
