//! Connects each request with the function that answers it. Requests that come from another node are decoded here.

use bytes::Bytes;
use ironhub_api::requests::configurations::*;
use ironhub_api::requests::connections::*;
use ironhub_api::requests::device::*;
use ironhub_api::requests::edge::*;
use ironhub_api::requests::hub::*;
use ironhub_api::requests::jobs::*;
use ironhub_api::requests::notices::*;
use ironhub_api::requests::registry::*;
use ironhub_api::requests::tasks::*;
use ironhub_api::requests::twins::*;
use ironhub_api::{Request, wire};
use ironhub_domain::HubError;
use ironhub_domain::query::Target;

use super::Leader;

use crate::clock;

/// Answers requests of one type.
pub trait Answer<R: Request> {
    fn answer(&self, request: R) -> impl Future<Output = Result<R::Reply, HubError>>;
}

macro_rules! answers {
    ($leader:ident: $($request:ident { $($field:ident),* } => $answer:expr;)*) => {
        $(impl Answer<$request> for Leader {
            async fn answer(
                &self,
                request: $request,
            ) -> Result<<$request as Request>::Reply, HubError> {
                let ($leader, $request { $($field),* }) = (self, request);
                $answer
            }
        })*

        impl Leader {
            /// Answers an encoded request of the given kind. The reply is an encoded `Result`.
            pub(crate) async fn answer_encoded(&self, kind: u32, request: Bytes) -> Vec<u8> {
                match kind {
                    $($request::KIND => Box::pin(self.decode_and_answer::<$request>(request)).await,)*
                    other => {
                        let why = format!("unknown request {other}, sent by a newer node");
                        wire::encode(&Err::<(), _>(HubError::Internal(why)))
                    }
                }
            }
        }
    };
}

impl Leader {
    async fn decode_and_answer<R: Request>(&self, request: Bytes) -> Vec<u8>
    where
        Self: Answer<R>,
    {
        let answer: Result<R::Reply, HubError> = match wire::decode::<R>(request) {
            Ok(request) => self.answer(request).await,
            Err(error) => Err(error.into()),
        };
        wire::encode(&answer)
    }
}

answers! { leader:
    GetDevice { device } => leader.identity(&device).await;
    PutDevice { mode, request } => leader.put(mode, request).await;
    DeleteDevice { device, if_match } => leader.delete_identity(&device, if_match).await;
    ListDevices { top, after } => leader.list_identities(top, after).await;
    GetModule { device, module } => leader.module(&device, &module).await;
    ListModules { device } => leader.modules(&device).await;
    PutModule { mode, request } => leader.put_module(mode, request).await;
    DeleteModule { device, module, if_match } => {
        leader.delete_module(&device, &module, if_match).await
    };
    ChangeRegistry { items } => Ok(leader.bulk(items).await);
    RegenerateKeys { request } => Ok(leader.regenerate_keys(&request).await);
    RunQuery { policy, text, rows_max, continuation } => {
        leader.queries().page(&policy, &text, rows_max, continuation.as_deref()).await
    };
    CountRegistry {} => leader.queries().counts();

    GetTwin { identity } => leader.twin(&identity).await;
    UpdateTwin { identity, update, if_match } => {
        leader.update_twin(&identity, update, if_match).await
    };
    SendC2d { identity, message } => leader.send_c2d(&identity, message).await;
    PurgeC2d { identity } => leader.purge_c2d(&identity).await;
    InvokeMethod { identity, call } => leader.invoke_method(&identity, call).await;

    Authenticate { identity, credentials } => leader.authenticate(&identity, &credentials).await;
    AuthenticateClient { identity, credentials } => {
        leader.authenticate_client(&identity, &credentials).await
    };
    SendD2c { identity, auth, messages } => leader.send_d2c(&identity, auth, messages).await;
    ReceiveC2d { identity } => leader.receive_c2d(&identity).await;
    SettleC2d { identity, lock, settlement } => {
        leader.settle_c2d(&identity, lock, settlement).await
    };
    OpenUpload { device, ticket } => leader.open_upload(&device, ticket).await;
    GetUpload { device, correlation_id } => leader.upload(&device, &correlation_id).await;
    CloseUpload { device, correlation_id, result, notify } => {
        leader.close_upload(&device, &correlation_id, result, notify).await
    };
    CountOwnChange { device } => leader.count_own_change(&device);

    ListConnections { partition, after, max } => {
        leader.list_connections(partition, after.as_ref(), max).await
    };
    GetConnections { device } => leader.connections(&device).await;
    Disconnect { identity } => leader.disconnect(identity).await;

    PutPolicy { policy } => leader.set_policy(policy).await;
    RegeneratePolicyKey { name, key } => leader.regenerate_policy_key(&name, key).await;
    DeletePolicy { name } => leader.delete_policy(&name).await;
    PutAuthority { authority, if_match } => leader.put_authority(authority, if_match).await;
    DeleteAuthority { name, if_match } => leader.delete_authority(&name, if_match).await;
    ListConsumerGroups {} => leader.consumer_groups();
    PutConsumerGroup { name } => leader.put_consumer_group(&name).await;
    DeleteConsumerGroup { name } => leader.delete_consumer_group(&name).await;
    GetRouting {} => leader.routing();
    PutRouting { routing, if_match } => leader.put_routing(routing, if_match).await;

    ListConfigurations {} => leader.configurations();
    GetConfiguration { id } => leader.configuration(&id);
    PutConfiguration { request, if_match } => {
        leader.put_configuration(request, if_match.as_ref()).await
    };
    DeleteConfiguration { id, if_match } => {
        leader.delete_configuration(&id, if_match.as_ref()).await
    };
    CountConfiguration { configuration } => Ok(leader.configuration_results(&configuration).await);
    ApplyContent { device, content } => leader.apply_configuration_content(&device, content).await;

    CreateJob { request } => leader.create_job(request).await;
    GetJob { id } => leader.job(&id);
    ListJobs { job_type, status } => leader.jobs(|job| {
        job_type.is_none_or(|wanted| wanted == job.action.job_type())
            && status.is_none_or(|wanted| wanted == job.status)
    });
    CancelJob { id } => leader.cancel_job(&id).await;
    CreateTransfer { request } => leader.create_transfer(request).await;
    ListTransfers {} => leader.transfers();
    GetTransfer { id } => leader.transfer(&id);
    CancelTransfer { id } => leader.cancel_transfer(&id).await;

    GetSettings {} => leader.settings();
    ChangeSettings { changes, if_match } => leader.change_settings(&changes, if_match).await;

    ReadJobs {} => leader.stored_jobs();
    ReadJob { id } => leader.stored_job(&id);
    ChangeJob { id, event } => leader.change_job(&id, event).await;
    StoreMissingEvent { id } => leader.store_missing_event(&id).await;
    DeleteJob { id } => leader.delete_job(&id).await;
    CountJob { id } => leader.job_statistics(&id);
    UpdateJobRows { job, action } => leader.update_job_rows(&job, action).await;
    FindTargets { condition, from, max } => {
        leader.queries().targets(&Target::of_job(&condition)?, from, max).await
    };
    AddTargets { job, job_type, identities } => leader.target_job(&job, job_type, identities).await;
    ListUnfinished { partition, job, after, max } => {
        leader.unfinished_targets(partition, job, after, max).await
    };
    UpdateDeviceJob { job, identity, update } => {
        leader.update_device_job(&job, &identity, update).await
    };
    UpdateTwinOfJob { job, identity, twin } => {
        leader.update_twin_of_job(&job, &identity, &twin).await
    };
    CallMethodOfJob { identity, call } => leader.call_method_of_job(&identity, call).await;

    AdvanceTransfer { id, event } => leader.advance_transfer(&id, event).await;
    ReadEntries { partition, after } => leader.read_entries(partition, after).await;
    ImportIdentity { operation } => leader.carry_out(operation).await;
    IsImported { operation } => leader.is_already_applied(&operation);
    IsOrphaned { operation } => leader.is_orphaned(&operation).await;
    RemoveParent { operation } => leader.remove_parent(&operation).await;
    ReleaseDevice { device } => {
        leader.release_device(&device);
        Ok(())
    };
    ImportConfiguration { item } => leader.import_configuration(&item).await;

    TakeNotices { kind } => Ok(leader.notices().take(kind, clock::now()));
    SettleNotices { kind, lock, settlement } => {
        leader.notices().settle(kind, lock, settlement, clock::now()).await
    };
    ReleaseNotices { kind, lock } => {
        leader.notices().release(kind, lock);
        Ok(())
    };

    GetGateway { device, credential } => leader.gateway(&device, credential).await;
    CheckBelow { gateway, device } => leader.check_below(&gateway, &device).await;
    ReadScope { gateway, edge, from, entries_max } => {
        leader.scope_identities(&gateway, &edge, from, entries_max).await
    };
    ReadScopeIdentity { gateway, edge, identity } => {
        leader.scope_entry(&gateway, &edge, &identity).await
    };
    LogInEdgeDevice { device, credentials } => leader.log_in_edge_device(device, &credentials).await;
}
