//! The calls of a program that embeds a node. They use the messages, conversions and limits of the client port, but no
//! connection and no access rights.

use std::time::{Duration, Instant};

use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use raftmap_client::{LocalAnswer, LocalMessages, LocalService};
use raftmap_proto::v1;
use raftmap_proto::v1::tagged_request::Request;
use raftmap_proto::v1::tagged_response::Response;
use raftmap_raft::NodeId;

use super::calls::convert::Input;
use super::calls::{convert, convert_maps};
use super::streams::watch::KEEPALIVE_INTERVAL;
use crate::api::map_txns::{ClientTurn, MultiGet, TurnRequest, WantedTurn};
use crate::api::{Backend, Backup, Call, Code, Failure, MembersChange, ReadAndWrite};
use crate::front::port::arrival::Arrival;
use crate::front::port::status;
use crate::observe::traces::Tracer;
use crate::runtime::large_answers::uncounted;

/// Maximum size of a page of a scan or a watch. The limit for responses applies too.
const PAGE_BYTES: u32 = 256 << 10;
const PAGE_GROWTH: u32 = 8;

/// A node of this process, which may stop.
pub(crate) trait EmbeddedNode: Send + Sync + 'static {
    type Node: ReadAndWrite;

    /// The node, unless it has stopped.
    fn running(&self) -> Option<Self::Node>;

    /// Why the node has stopped; `None` while it runs.
    fn stopped(&self) -> Option<String>;
}

/// Serves the client of an embedded node.
pub(crate) struct LocalPort<E>(pub(crate) E);

impl<E: EmbeddedNode> LocalPort<E> {
    /// Runs a request on the node, unless it has stopped.
    fn serve<T: Send + 'static, F>(&self, request: impl FnOnce(E::Node) -> F) -> LocalAnswer<'_, T>
    where
        F: Future<Output = Result<T, Failure>> + Send + 'static,
    {
        match self.0.running() {
            Some(node) => {
                let response = request(node);
                response.map(|response| response.map_err(|failure| status::message(&failure))).boxed()
            }
            None => {
                let stopped = Failure::not_applied(Code::ShuttingDown, "this node has stopped");
                std::future::ready(Err(status::message(&stopped))).boxed()
            }
        }
    }
}

/// Reads keys of several maps, in a turn if one is requested. From the response on, the client must end that turn.
async fn read_maps(
    node: &impl ReadAndWrite,
    get: MultiGet,
    turn: Option<TurnRequest>,
    call: Call,
) -> Result<v1::MultiGetResponse, Failure> {
    let turn = turn.map(|turn| turn.claim(&get, |_, _| true, |_| true)).unwrap_or_default();
    let request_id = call.request_id.clone();
    let (response, turn) =
        convert_maps::get_response(request_id, node.submit_multi_get(get, turn, call).await?);
    turn.into_iter().for_each(ClientTurn::disown);
    Ok(response)
}

fn arrival(deadline: Instant) -> Arrival {
    Arrival::new(&Tracer::off(), deadline, || None, "")
}

fn call(request_id: String, deadline: Instant) -> Result<Call, Failure> {
    convert::call(request_id, &arrival(deadline))
}

async fn ask<N: ReadAndWrite>(node: N, request: Request, deadline: Instant) -> Result<Response, Failure> {
    match convert::input(request, &arrival(deadline), node.limits())? {
        Input::Get(get) => {
            let request_id = get.input().call.request_id.clone();
            Ok(Response::Get(convert::get_response(request_id, node.submit_get(get).await?)))
        }
        Input::Write(write, wait) => {
            let request_id = write.input().call.request_id.clone();
            let answer = if wait.is_zero() {
                node.submit_write(write).await?
            } else {
                node.submit_waiting(write, wait).await?
            };
            Ok(convert::write_response(request_id, uncounted(answer)))
        }
    }
}

impl<E: EmbeddedNode> LocalService for LocalPort<E> {
    fn ask(&self, request: Request, deadline: Instant) -> LocalAnswer<'_, Response> {
        self.serve(move |node| ask(node, request, deadline))
    }

    fn open_session(
        &self,
        request: v1::OpenSessionRequest,
        deadline: Instant,
    ) -> LocalAnswer<'_, v1::OpenSessionResponse> {
        self.serve(move |node| async move {
            let call = call(request.request_id, deadline)?;
            let request_id = call.request_id.clone();
            Ok(convert::open_session_response(request_id, &node.open_session(call).await?))
        })
    }

    fn read(
        &self,
        request: v1::ScanRequest,
        first_page_bytes: u32,
        deadline: Instant,
    ) -> LocalAnswer<'_, LocalMessages<v1::ScanResponse>> {
        self.serve(move |node| async move {
            let page_bytes_max = PAGE_BYTES.min(node.limits().answer_bytes_max);
            let input = convert::scan(request, page_bytes_max, &arrival(deadline), node.limits())?;
            let request_id = input.input().call.request_id.clone();
            let grow = move |bytes: &u32| Some(page_bytes_max.min(bytes * PAGE_GROWTH));
            let sizes = std::iter::successors(Some(first_page_bytes.min(page_bytes_max)), grow);
            let pages = node.open_cursor(input).await?.pages(sizes);
            let pages = pages.map_ok(move |page| convert::scan_response(request_id.clone(), page));
            Ok(pages.map_err(|failure| status::message(&failure)).boxed())
        })
    }

    fn count(
        &self,
        request: v1::CountRequest,
        deadline: Instant,
    ) -> LocalAnswer<'_, LocalMessages<v1::CountResponse>> {
        self.serve(move |node| async move {
            let input = convert::count(request, &arrival(deadline), node.limits())?;
            let request_id = input.input().call.request_id.clone();
            let counts = node.open_cursor(input).await?.counts();
            let counts = counts.map_ok(move |count| convert::count_response(request_id.clone(), count));
            Ok(counts.map_err(|failure| status::message(&failure)).boxed())
        })
    }

    fn get_from_maps(
        &self,
        v1::MultiGetRequest { request_id, maps }: v1::MultiGetRequest,
        deadline: Instant,
    ) -> LocalAnswer<'_, v1::MultiGetResponse> {
        self.serve(move |node| async move {
            let get = convert_maps::get(maps, Vec::new(), node.limits())?;
            read_maps(&node, get, None, call(request_id, deadline)?).await
        })
    }

    fn take_turn(
        &self,
        request: v1::TakeTurnRequest,
        deadline: Instant,
    ) -> LocalAnswer<'_, v1::MultiGetResponse> {
        self.serve(move |node| async move {
            let (get, turn) = convert_maps::take(request.turn, request.maps, node.limits())?;
            read_maps(&node, get, Some(turn), call(request.request_id, deadline)?).await
        })
    }

    fn commit_to_maps(
        &self,
        request: v1::MultiCommitRequest,
        deadline: Instant,
    ) -> LocalAnswer<'_, v1::MultiCommitResponse> {
        self.commit_with_ranges(convert_maps::without_ranges(request), deadline)
    }

    fn get_with_ranges(
        &self,
        request: v1::RangeGetRequest,
        deadline: Instant,
    ) -> LocalAnswer<'_, v1::RangeGetResponse> {
        self.serve(move |node| async move {
            let call = call(request.request_id.clone(), deadline)?;
            let get = convert_maps::get(request.maps, request.ranges, node.limits())?;
            let answer = node.submit_multi_get(get, WantedTurn::default(), call).await?;
            Ok(convert_maps::range_get_response(request.request_id, answer))
        })
    }

    fn commit_with_ranges(
        &self,
        request: v1::RangeCommitRequest,
        deadline: Instant,
    ) -> LocalAnswer<'_, v1::MultiCommitResponse> {
        self.serve(move |node| async move {
            let call = call(request.request_id.clone(), deadline)?;
            let request_id = call.request_id.clone();
            let answer =
                node.submit_multi_commit(convert_maps::commit(request, node.limits())?, call).await?;
            Ok(convert_maps::commit_response(request_id, &answer))
        })
    }

    fn watch(
        &self,
        request: v1::WatchRequest,
        deadline: Instant,
    ) -> LocalAnswer<'_, LocalMessages<v1::WatchResponse>> {
        self.serve(move |node| async move {
            let (map, input, _) = convert::watch(request, &arrival(deadline))?;
            let watcher = node.limits().check_watch(input.watch)?.in_map(map);
            let pages = node.submit_watch(watcher, input.call).await?;
            let pages = stream::unfold(Some((pages, Duration::ZERO)), |pages| async {
                let (mut pages, idle) = pages?;
                Some(match pages.next(PAGE_BYTES.into(), idle).await {
                    Ok(page) => (Ok(convert::watch_response(page)), Some((pages, KEEPALIVE_INTERVAL))),
                    Err(failure) => (Err(status::message(&failure)), None),
                })
            });
            Ok(pages.boxed())
        })
    }

    fn maps(&self, request: v1::MapsRequest, deadline: Instant) -> LocalAnswer<'_, v1::MapsResponse> {
        self.serve(move |node| async move {
            let call = call(request.request_id, deadline)?;
            let request_id = call.request_id.clone();
            Ok(convert::maps_response(request_id, &node.maps(call).await?))
        })
    }

    fn import_etcd(&self, request: v1::ImportEtcdRequest, deadline: Instant) -> LocalAnswer<'_, ()> {
        self.serve(move |node| async move {
            let call = call(request.request_id.clone(), deadline)?;
            node.import_etcd(convert::import_etcd(request), call).await
        })
    }

    fn members(
        &self,
        request: v1::MembersRequest,
        deadline: Instant,
    ) -> LocalAnswer<'_, v1::MembersResponse> {
        self.serve(move |node| async move {
            let call = call(request.request_id, deadline)?;
            let request_id = call.request_id.clone();
            Ok(v1::MembersResponse { request_id, ..node.members(call).await? })
        })
    }

    fn status(&self, request: v1::StatusRequest, deadline: Instant) -> LocalAnswer<'_, v1::StatusResponse> {
        self.serve(move |node| async move {
            let call = call(request.request_id, deadline)?;
            let request_id = call.request_id.clone();
            Ok(v1::StatusResponse { request_id, ..node.status(call).await? })
        })
    }

    fn add_member(&self, request: v1::AddMemberRequest, deadline: Instant) -> LocalAnswer<'_, ()> {
        self.serve(move |node| async move {
            let call = call(request.request_id.clone(), deadline)?;
            node.change_members(MembersChange::Add(convert::member_address(request)?), call).await
        })
    }

    fn remove_member(&self, request: v1::RemoveMemberRequest, deadline: Instant) -> LocalAnswer<'_, ()> {
        self.serve(move |node| async move {
            let call = call(request.request_id, deadline)?;
            node.change_members(MembersChange::Remove(NodeId(request.id)), call).await
        })
    }

    fn backup(
        &self,
        request: v1::BackupRequest,
        deadline: Instant,
    ) -> LocalAnswer<'_, LocalMessages<v1::BackupResponse>> {
        self.serve(move |node| async move {
            let Backup { parts, bytes_expected } = node.backup(call(request.request_id, deadline)?).await?;
            let parts = parts.map_ok(move |part| v1::BackupResponse { part, bytes_expected });
            Ok(parts.map_err(|failure| status::message(&failure)).boxed())
        })
    }

    fn stopped(&self) -> Option<String> {
        self.0.stopped()
    }
}
