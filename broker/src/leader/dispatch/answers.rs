//! Connects each request with the function that answers it. Requests that come from another node are decoded here.

use bytes::Bytes;
use futures_util::future::BoxFuture;
use ironhub_api::replies::Json;
use ironhub_api::requests::configurations::*;
use ironhub_api::requests::connections::*;
use ironhub_api::requests::device::*;
use ironhub_api::requests::edge::*;
use ironhub_api::requests::fleet::*;
use ironhub_api::requests::hub::*;
use ironhub_api::requests::inspection::*;
use ironhub_api::requests::jobs::*;
use ironhub_api::requests::kafka::*;
use ironhub_api::requests::losses::*;
use ironhub_api::requests::nodes::*;
use ironhub_api::requests::notices::*;
use ironhub_api::requests::provisioning::*;
use ironhub_api::requests::reads::*;
use ironhub_api::requests::receivers::*;
use ironhub_api::requests::registry::*;
use ironhub_api::requests::retention::*;
use ironhub_api::requests::splits::*;
use ironhub_api::requests::steps::*;
use ironhub_api::requests::tasks::*;
use ironhub_api::requests::topics::*;
use ironhub_api::requests::twins::*;
use ironhub_api::session::Batch;
use ironhub_api::{Request, wire};
use ironhub_domain::HubError;
use ironhub_domain::document::DocumentKind;
use ironhub_domain::job::transfer::TransferEvent;
use ironhub_domain::partition::Command;
use ironhub_domain::registry::IfMatch;

use crate::leader::Leader;
use crate::links::Terms;
use crate::partition::records;

use crate::clock;

/// Answers requests of one type.
pub trait Answer<R: Request> {
    fn answer(&self, request: R) -> impl Future<Output = Result<R::Reply, HubError>> + Send;
}

macro_rules! answers {
    ($leader:ident: $($request:ident { $($field:ident),* } => $answer:expr;)*) => {
        $(impl Answer<$request> for Leader {
            async fn answer(
                &self,
                request: $request,
            ) -> Result<<$request as Request>::Reply, HubError> {
                let ($leader, $request { $($field,)* .. }) = (self, request);
                $answer
            }
        })*

        impl Leader {
            /// Answers an encoded request of the given kind, as [`Leader::answer_in_term`] does. The reply is an encoded `Result`.
            pub(in crate::leader) async fn answer_encoded(
                &self,
                kind: u32,
                terms: Terms,
                request: Bytes,
            ) -> Option<Vec<u8>> {
                let answer: BoxFuture<'_, _> = match kind {
                    $($request::KIND => self.decode_and_answer::<$request>(terms, request),)*
                    other => {
                        let why = format!("unknown request {other}, sent by a newer node");
                        return Some(wire::encode(&Err::<(), _>(HubError::Internal(why))));
                    }
                };
                answer.await
            }
        }
    };
}

impl Leader {
    fn decode_and_answer<R: Request>(
        &self,
        terms: Terms,
        request: Bytes,
    ) -> BoxFuture<'_, Option<Vec<u8>>>
    where
        Self: Answer<R>,
    {
        Box::pin(async move {
            let answer: Result<R::Reply, HubError> = match wire::decode::<R>(request) {
                Ok(request) => self.answer_in_term(terms, request).await?,
                Err(error) => Err(error.into()),
            };
            Some(wire::encode(&answer))
        })
    }
}

answers! { leader:
    GetDevice { device } => leader.registry().identity(&device).await;
    PutDevice { mode, request } => leader.registry().put(mode, request).await;
    DeleteDevice { device, if_match } => leader.registry().delete_identity(&device, if_match).await;
    ListDevices { top, after } => leader.registry().list_identities(top, after).await;
    GetModule { device, module } => leader.registry().module(&device, &module).await;
    ListModules { device } => leader.registry().modules(&device).await;
    PutModule { mode, request } => leader.registry().put_module(mode, request).await;
    DeleteModule { device, module, if_match } => {
        leader.registry().delete_module(&device, &module, if_match).await
    };
    ChangeRegistry { items } => Ok(leader.registry().bulk(items).await);
    RegenerateKeys { request } => Ok(leader.registry().regenerate_keys(&request).await);
    RunQuery { policy, text, rows_max, continuation } => {
        leader.repeat_after_split(|| leader.queries().page(&policy, &text, rows_max, continuation.as_deref())).await
    };
    RunSortedQuery { policy, text, page } => {
        leader.repeat_after_split(|| leader.queries().sorted_page(&policy, &text, &page)).await
    };
    CountRegistry {} => leader.queries().counts().await;

    GetTwin { identity } => leader.devices().twin(&identity).await;
    UpdateTwin { identity, update, if_match } => {
        leader.devices().update_twin(&identity, update, if_match).await
    };
    SendC2d { identity, message } => leader.devices().send_c2d(&identity, message).await;
    PurgeC2d { identity } => leader.devices().purge_c2d(&identity).await;
    InvokeMethod { identity, call } => leader.invoke_method(&identity, call).await;

    Authenticate { identity, credentials } => leader.logins().authenticate(&identity, &credentials).await;
    AuthenticateClient { identity, credentials } => {
        leader.gateways().authenticate_client(&identity, &credentials).await
    };
    SendD2c { identity, auth, messages, table_key } => leader.devices().send_d2c(&identity, auth, Batch { messages, table_key }).await;
    ReceiveC2d { identity } => leader.devices().receive_c2d(&identity).await;
    SettleC2d { identity, lock, settlement } => {
        leader.devices().settle_c2d(&identity, lock, settlement).await
    };
    OpenUpload { device, ticket } => leader.devices().open_upload(&device, ticket).await;
    GetUpload { device, correlation_id } => leader.devices().upload(&device, &correlation_id).await;
    CloseUpload { device, correlation_id, result, notify } => {
        leader.devices().close_upload(&device, &correlation_id, result, notify).await
    };
    CountOwnChange { device } => leader.devices().count_own_change(&device);

    ListConnections { partition, after, max } => {
        leader.devices().list_connections(partition, after.as_ref(), max).await
    };
    GetConnections { device } => leader.devices().connections(&device).await;
    Disconnect { identity } => leader.devices().disconnect(identity).await;

    WatchDevice { device, after, word } => leader.inspector().watch_device(&device, after, &word).await.map(Json);
    FindMessages { partition, search } => leader.inspector().find_messages(partition, search).await;
    TraceMessage { device, key, partition } => Ok(leader.inspector().trace_message(device, key, partition).await?.map(Json));
    ListC2d { device } => leader.inspector().list_c2d(device).await.map(Json);
    GetPositions { partition, is_brief } => leader.inspector().positions(partition, is_brief).await;
    ForgetPositions { stream, group } => leader.event_logs().forget_positions(stream, &group).await;
    RetryEndpoint { endpoint } => {
        leader.state.health.end_pauses(&endpoint);
        Ok(())
    };
    Redeliver { partition, stream, before } => leader.endpoints().redeliver(partition, stream, before).await;
    DiscardDeadLetters { partition, stream } => leader.endpoints().discard(partition, stream).await;
    GetReceipts { key } => Ok(leader.state.health.find_receipts(key));

    ConfirmDisconnects { partition, node, sessions } => leader.devices().confirm_disconnects(partition, node, sessions).await;
    SkipLostNumbers { partition, time, after } => leader.skip_lost_numbers(partition, time, after).await;
    ReportTroubles { partition, troubles } => leader.devices().store_troubles(partition, troubles).await;
    CountTroubles { partition } => leader.devices().count_troubles(partition).await;
    ListStrangers { since } => Ok(leader.devices().list_strangers(since));
    SummarizeTroubles { names_max } => leader.devices().summarize_troubles(names_max).await.map(Json);
    ListSenders { partition, by_bytes, max } => leader.devices().list_senders(partition, by_bytes, max).await.map(Json);
    RankSenders { by_bytes, max } => leader.devices().rank_senders(by_bytes, max).await.map(Json);

    PutPolicy { policy, must_be_new, if_match } => {
        leader.system_records().set_policy(policy, must_be_new, if_match.unwrap_or(IfMatch::Any)).await
    };
    RegeneratePolicyKey { name, key } => leader.system_records().regenerate_policy_key(&name, key).await;
    DeletePolicy { name, if_match } => {
        leader.system_records().delete_policy(&name, if_match.unwrap_or(IfMatch::Any)).await
    };
    PutAuthority { authority, if_match } => leader.system_records().put_authority(authority, if_match).await;
    DeleteAuthority { name, if_match } => leader.system_records().delete_authority(&name, if_match).await;
    ListConsumerGroups {} => leader.system_records().consumer_groups();
    PutConsumerGroup { name } => leader.system_records().put_consumer_group(&name).await;
    DeleteConsumerGroup { name } => leader.system_records().delete_consumer_group(&name).await;
    GetRouting {} => leader.system_records().routing();
    PutRouting { routing, if_match } => leader.system_records().put_routing(routing, if_match).await;

    ListConfigurations {} => leader.configurator().configurations();
    GetConfiguration { id } => leader.configurator().configuration(&id);
    PutConfiguration { request, if_match } => {
        leader.configurator().put_configuration(request, if_match.as_ref()).await
    };
    DeleteConfiguration { id, if_match } => {
        leader.configurator().delete_configuration(&id, if_match.as_ref()).await
    };
    CountConfiguration { configuration } => Ok(leader.configurator().configuration_results(&configuration).await);
    CountRollout { id } => leader.configurator().recent_count(&id).await.map(Json);
    ControlRollout { id, action, stage } => leader.configurator().control(&id, action, stage).await;
    ApplyContent { device, content } => leader.configurator().apply_configuration_content(&device, content).await;

    CreateJob { request } => leader.jobs().create_job(request).await;
    GetJob { id } => leader.jobs().job(&id).await;
    ListJobs { job_type, status } => leader.jobs().jobs(|job| {
        job_type.is_none_or(|wanted| wanted == job.action.job_type())
            && status.is_none_or(|wanted| wanted == job.status)
    }).await;
    CancelJob { id } => leader.jobs().cancel_job(&id).await;
    CreateTransfer { request } => leader.jobs().create_transfer(request).await;
    ListTransfers {} => leader.jobs().transfers();
    GetTransfer { id } => leader.jobs().transfer(&id);
    CancelTransfer { id } => leader.jobs().advance_transfer(&id, TransferEvent::Cancel).await;

    StoreChange { id, change } => leader.system_records().store_change(&id, &change.0).await;
    ListChanges { search } => leader.system_records().list_changes(search).await.map(Json);
    RecordLoss { report } => leader.system_records().record_loss(&report.0).await;
    ListLosses {} => leader.system_records().list_losses().map(Json);
    DismissLoss { id } => leader.system_records().dismiss_loss(&id).await;

    GetSettings {} => leader.system_records().settings();
    ChangeSettings { changes, if_match } => leader.system_records().change_settings(&changes, if_match).await;

    ReadJobs {} => leader.jobs().stored_jobs();
    ReadJob { id } => leader.jobs().stored_job(&id);
    ChangeJob { id, event } => leader.jobs().change_job(&id, event).await;
    StoreMissingEvent { id } => leader.jobs().store_missing_event(&id).await;
    DeleteJob { id } => leader.jobs().delete_job(&id).await;
    CountJob { id } => leader.jobs().job_statistics(&id).await;
    UpdateJobRows { job, action } => leader.jobs().update_job_rows(&job, action).await;
    FindTargets { condition, from, max } => leader.repeat_after_split(|| leader.queries().targets(&condition, from.clone(), max)).await;
    AddTargets { job, job_type, identities } => leader.jobs().target_job(&job, job_type, identities).await;
    ListUnfinished { partition, job, after, max } => {
        leader.jobs().unfinished_targets(partition, job, after, max).await
    };
    UpdateDeviceJob { job, identity, update } => {
        leader.jobs().update_device_job(&job, &identity, update).await
    };
    UpdateTwinOfJob { job, identity, twin } => {
        leader.jobs().update_twin_of_job(&job, &identity, &twin).await
    };
    ChangeDeviceOfJob { job, identity, change } => leader.jobs().change_device_of_job(&job, identity, change).await;
    CallMethodOfJob { identity, call } => leader.jobs().call_method_of_job(&identity, call).await;

    AdvanceTransfer { id, event } => leader.jobs().advance_transfer(&id, event).await;
    ReadEntries { partition, after } => leader.registry().read_entries(partition, after).await;
    ImportIdentity { operation } => leader.registry().carry_out(operation).await;
    IsImported { operation } => leader.jobs().is_already_applied(&operation);
    IsOrphaned { operation } => leader.gateways().is_orphaned(&operation).await;
    RemoveParent { operation } => leader.gateways().remove_parent(&operation).await;
    ReleaseDevice { device } => {
        leader.jobs().release_device(&device).await;
        Ok(())
    };
    ImportConfiguration { item } => leader.configurator().import_configuration(&item).await;

    TakeNotices { kind } => Ok(leader.system()?.notices.take(leader, kind).await);
    SettleNotices { kind, lock, settlement } => {
        leader.system()?.notices.settle(leader, kind, lock, settlement, clock::now()).await
    };
    ReleaseNotices { kind, lock } => {
        leader.system()?.notices.release(kind, lock);
        Ok(())
    };

    CompareEnrollment { id, etag } => leader.provisioner().compare_enrollment(&id, etag.as_deref());
    RegisterDevice { applicant, request } => Ok(leader.provisioner().register_device(&applicant, &request).await);
    GetAssignment { applicant, operation } => Ok(leader.provisioner().assignment(&applicant, operation.as_deref()));
    RenewCertificate { id, device, sha256, csr } => {
        Ok(leader.provisioner().renew_certificate(&RenewCertificate { id, device, sha256, csr }).await)
    };
    GetEnrollment { id } => leader.provisioner().enrollment(&id);
    PutEnrollment { enrollment, mode } => leader.provisioner().put_enrollment(enrollment, mode).await;
    DeleteEnrollment { id, if_match } => {
        leader.provisioner().delete_record(id.kind.document_kind(), &id.name, if_match).await
    };
    ListEnrollments { partition, after, max } => {
        leader.provisioner().list_enrollments(partition, after, max).await
    };
    GetRegistration { id } => leader.provisioner().registration(&id);
    DeleteRegistration { id, if_match } => leader.provisioner().delete_registration(&id, if_match).await;
    ListRegistrations { partition, group, after, max } => {
        leader.provisioner().list_registrations(partition, group, after, max).await
    };
    RevokeCertificates { id, serial } => leader.provisioner().revoke_certificates(&id, serial.as_deref()).await;
    PutLinkedHub { hub, must_be_new } => leader.provisioner().link_hub(hub, must_be_new).await;
    DeleteLinkedHub { host } => {
        leader.system_records().delete_document(DocumentKind::LinkedHub, &host, IfMatch::Any).await
    };
    GetDeviceAuthority {} => leader.provisioner().device_authority().await;
    CountProvisioning {} => leader.provisioner().count_provisioning().await;
    ListAttempts { id, max } => Ok(leader.provisioner().list_attempts(id.as_ref(), max));

    GetGateway { device, credential } => leader.gateways().gateway(&device, credential).await;
    CheckBelow { gateway, device } => leader.gateways().check_below(&gateway, &device).await;
    ReadScope { gateway, edge, from, entries_max } => {
        leader.gateways().scope_identities(&gateway, &edge, from, entries_max).await
    };
    ReadScopeIdentity { gateway, edge, identity } => {
        leader.gateways().scope_entry(&gateway, &edge, &identity).await
    };
    LogInEdgeDevice { device, credentials } => leader.gateways().log_in_edge_device(device, &credentials).await;

    GetAppliedIndex { partition } => {
        let index = *leader.state.partition(partition).applied_index().borrow();
        Ok((leader.state.links.network.node(), index))
    };
    StoreDevice { mode, request } => leader.registry().store_device(mode, request).await;
    StoreOperation { operation } => leader.registry().store_operation(operation).await;
    VerifyCredentials { identity, credentials } => {
        leader.logins().verify_credentials(&identity, &credentials).await
    };
    CheckCredential { identity, credential } => leader.logins().is_valid(&identity, credential);
    ReviewChildren { partition, scope } => leader.gateways().review_children(partition, &scope).await;
    DispatchMethod { identity, call, id, repeated_after } => {
        leader.devices().dispatch_method(identity, call, id, repeated_after).await
    };
    RollOut { partition, configuration } => leader.configurator().roll_out_in(partition, &configuration).await;
    AdmitToRollout { partition, rollout, threshold, max } => leader.configurator().admit_in(partition, &rollout, threshold, max).await;
    ChangeJobRows { partition, command } => leader.jobs().change_job_rows(partition, command).await;
    StoreJobEvent { key, job, correlation_id } => {
        let context = leader.state.context(&key);
        context.store_job_event(&key.into(), &job, &correlation_id).await
    };
    DropNotices { partition, kind, sequences } => {
        leader.change_partition(partition, &Command::DropNotices { kind, sequences }).await.map(drop)
    };
    DeleteEventLog { partition, stream } => {
        leader.change_partition(partition, &Command::DeleteStream(stream)).await.map(drop)
    };
    StartEventLog { partition, stream } => {
        leader.change_partition(partition, &Command::StartStream { stream, time: clock::now() }).await.map(drop)
    };
    ChangeBlob { partition, command } => leader.change_blob(partition, command).await;

    ScanPartition { from, selection, output, is_short } => {
        leader.queries().scan_partition(ScanPartition { from, selection, output, is_short }).await
    };
    CountDevices { partition } => leader.state.context_at(partition)?.read(records::counts);
    ReadDevices { partition, after, max } => leader.registry().read_devices(partition, after, max).await;
    CountJobRows { partition, jobs } => leader.jobs().count_rows(partition, jobs).await;
    ReadChildren { partition, scope, after, max } => leader.gateways().children(partition, &scope, after, max, true).await;
    CountDocuments { partition, kind, label } => {
        leader.state.context_at(partition)?.read(|store, id| records::count_documents(store, id, kind, &label))
    };
    CountInReplica { partition, kind, label } => {
        records::count_documents(leader.state.store(), partition, kind, &label).map_err(crate::partition::reader::hub_error)
    };
    HasSimilarId { partition, modules_of, text, except } => {
        let context = leader.state.context_at(partition)?;
        context.read(|store, id| records::has_similar_id(store, id, modules_of.as_ref(), &text, &except))
    };
    IsRegistered { device } => Ok(leader.state.context(&device).load_identity(&device)?.is_some());
    ReadNotices { partition, kind, from, max } => {
        leader.state.context_at(partition)?.read(|store, id| records::notices(store, id, kind, from, max))
    };
    FindDeletedNotices { partition, kind, sequences } => {
        leader.state.context_at(partition)?.read(|store, id| records::deleted_notices(store, id, kind, sequences))
    };
    GetBacklog { partition, stream, from } => leader.event_logs().read_backlog(partition, stream, from).await;
    ReadBlobs { partition, read } => leader.read_blobs(partition, read).await;
    FindFileShards {} => Ok(leader.find_file_shards().await);
    ListFileShards { partition } => leader.list_file_shards(partition).await;
    ListFiles { partition, shard } => leader.list_files(partition, shard).await;
    ReadFiles { partition, ids } => leader.read_files(partition, ids).await;

    BeginDoubling { count, is_forced } => {
        leader.system_records().change_layout(|layout| layout.begin_doubling(count, is_forced, clock::now())).await
    };
    AwaitSessions { partition } => {
        leader.devices().wait_for_sessions(&*leader.state.directory_at(partition)?).await;
        Ok(())
    };
    BeginSplit { split } => leader.splits().begin(split);
    CopyRecords { child, copy } => leader.splits().store_copy(child, copy).await;
    EndSplit { split, failure } => leader.system_records().end_split(split, failure).await;

    RenewFacts { node } => leader.grant_lease(node).await;
    LoadFacts { version } => leader.load_version(version).await;
    GetEndpointHealth { endpoint } => Ok(leader.endpoints().measure(&endpoint).await);
    GetKeyUse { devices } => Ok(leader.services()?.describe_key_use(devices));
    PrioritizeSessions { device } => leader.services().map(|services| services.prioritize_sessions(&device));
    CloseConnections { count, per_second } => Ok(leader.services()?.shed_connections(count, per_second));
    Administer { method, target, token } => {
        Ok(leader.services()?.administer(Administer { method, target, token }).await)
    };

    JoinGroup { group, join } => leader.coordinator()?.join(&group, join).await;
    SyncGroup { group, caller, assignments } => leader.coordinator()?.sync(&group, &caller, assignments).await;
    SendHeartbeat { group, caller } => leader.coordinator()?.heartbeat(&group, &caller);
    LeaveGroup { group, caller } => leader.coordinator()?.leave(&group, &caller).await;
    CommitOffsets { group, caller, offsets } => leader.coordinator()?.commit(&group, &caller, offsets).await;
    GetOffsets { group } => leader.coordinator()?.offsets(&group).await;
    DeleteOffsets { group, partitions } => leader.coordinator()?.delete_offsets(&group, partitions).await;
    GetGroup { group } => leader.coordinator()?.record(&group).await;
    ListGroups {} => leader.coordinator()?.list();
    DeleteGroup { group } => leader.coordinator()?.delete(&group).await;

    OpenChannel { partition, node } => leader.ask_shard(partition, move |task| Ok(task.open_channel(node))).await;
    SendInputs { partition, channel, number, inputs } => leader.call_shard(partition, move |task, reply| task.take_inputs(channel, number, inputs, reply)).await;
    ReceiveOutputs { partition, channel, number } => leader.call_shard(partition, move |task, reply| task.channels.poll(channel, number, reply)).await;
    ForwardEnvelopes { forward } => leader.call_shard(forward.destination, |task, reply| task.accept(forward, reply)).await;
    HurryForward { source, destination } => leader.ask_shard(destination, move |task| { task.shard.hurry(source); Ok(()) }).await;
    FlushOutbox { partition, last } => leader.call_shard(partition, move |task, reply| task.flushes.add(last, reply, task.shard.outbox())).await;
    PauseLanes { partition, id, lanes } => leader.ask_shard(partition, move |task| Ok(task.flushes.pause(id, lanes, task.shard.outbox()))).await;
    ChangeRoutes { change } => leader.change_topic_routes(change).await;
    StoreRetained { source, messages } => leader.retained().store(source, messages).await;
    ReadRetained { queries } => leader.retained().find(queries).await;
    DeleteRetained { filter } => leader.retained().delete(filter, None).await;
    HasTopicSession { key } => leader.ask_shard(leader.shard_of(&key), move |task| Ok(task.shard.has_session(&key))).await;
    GetTopicSession { key } => leader.ask_shard(leader.shard_of(&key), move |task| Ok(task.shard.describe_session(&key, task.now()).map(Json))).await;
    DeleteTopicSession { key } => leader.call_shard(leader.shard_of(&key), |task, reply| task.delete_session(key, reply)).await;
    ListTopicSessions { partition, first, after, max } => {
        let found = leader.ask_shard(partition, move |task| Ok(task.shard.list_sessions(first.as_ref(), after.as_ref(), max, task.now())));
        Ok(found.await?.into_iter().map(|(key, view)| (key, Json(view))).collect())
    };
    MeasureShard { partition } => leader.ask_shard(partition, |task| Ok(Json(task.shard.figures()))).await;
    WatchTopics { key, after } => leader.watch_topics(key, after).await.map(Json);
    GetTopicRules {} => leader.state.read_topic_rules();
    PutTopicRules { rules, if_match } => leader.topic_access().put_rules(&rules, &if_match).await;
    PutAccount { name, change, is_new, if_match } => {
        leader.topic_access().put_account(name, change, is_new, if_match.unwrap_or(IfMatch::Any)).await
    };
    DeleteAccount { name, if_match } => {
        leader.topic_access().delete_account(name, if_match.unwrap_or(IfMatch::Any)).await
    };

    AdmitReceiver { key, claim } => leader.event_logs().admit_receiver(key, claim).await;
    HoldReceiver { key, claim, admission } => leader.event_logs().hold_receiver(key, claim, admission).await;
    GetEventLog { partition, stream } => Ok(leader.state.open_reader(partition, stream).bounds());
    FindPosition { partition, stream, position } => {
        leader.event_logs().find_position(partition, stream, position).await
    };
    PlanTrims { partition, unread, held_from } => leader.event_logs().plan_trims(partition, unread, held_from).await;
    TrimEvents { partition, mark } => leader.change_partition(partition, &Command::TrimEvents(mark)).await.map(drop);
    FindGiveWay {} => leader.event_logs().find_give_way().await;
    ReadEvents { partition, stream, sequence, bytes_max } => {
        leader.event_logs().read_events(partition, stream, sequence, bytes_max).await
    };
}
