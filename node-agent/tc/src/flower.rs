//! Reconciles Sluice's flower filters at an interface's ingress.
//!
//! Pass filters are added first and removed last, so a drop filter never runs without the failsafe.

mod cookie;
mod installed;
mod keys;
mod priorities;

use std::collections::{BTreeMap, BTreeSet};

use netlink_packet_core::{NLM_F_CREATE, NLM_F_EXCL};
use netlink_packet_route::RouteNetlinkMessage as Request;
use netlink_packet_route::tc::{TcAttribute, TcHandle, TcMessage};
use sluice_netlink::{NO_FLAGS, Refusal, Socket};
use sluice_plan::flower::{FlowerFilter, Fragment, Verdict};

use crate::request::{interface_name, message};
use crate::{Counters, Error, Placement, qdisc};
use cookie::Cookie;
use installed::Installed;
use priorities::Priorities;

/// The ingress side of a clsact qdisc. It also addresses an ingress qdisc.
const PARENT: TcHandle = TcHandle { major: u16::MAX, minor: TcHandle::MIN_INGRESS };
const MODULES: &str = "sch_ingress cls_flower act_gact";

pub(crate) fn set(
    socket: &mut Socket,
    ifindex: u32,
    filters: &[FlowerFilter],
    placement: Placement,
) -> Result<(), Error> {
    let installed = installed::read(socket, ifindex)?;
    let present: BTreeSet<Cookie> = installed.iter().filter_map(|filter| filter.cookie).collect();

    let mut wanted = BTreeSet::new();
    let mut missing: Vec<(Cookie, &FlowerFilter)> = Vec::new();
    for filter in filters {
        let cookie = Cookie::new(filter, placement);
        let is_first_copy = wanted.insert(cookie);
        if is_first_copy && !present.contains(&cookie) {
            missing.push((cookie, filter));
        }
    }
    // Pass filters sort before drop filters.
    missing.sort_by_key(|(_, filter)| filter.verdict);

    if let Err(error) = add_all(socket, ifindex, &missing, Priorities::new(&installed)) {
        // Remove the filters that were added before the failure.
        let partial = installed::read(socket, ifindex)?;
        remove_all_but(socket, ifindex, partial, &present)?;
        return Err(error);
    }
    remove_all_but(socket, ifindex, installed, &wanted)
}

pub(crate) fn counters(
    socket: &mut Socket,
    ifindex: u32,
    filters: &[FlowerFilter],
) -> Result<Vec<Counters>, Error> {
    let installed = installed::read(socket, ifindex)?;
    let mut counters: BTreeMap<Cookie, Counters> =
        installed.iter().filter_map(|filter| Some((filter.cookie?, filter.counters))).collect();
    let take = |filter| {
        let cookies =
            [Placement::Hardware, Placement::Software].map(|placement| Cookie::new(filter, placement));
        cookies.iter().find_map(|cookie| counters.remove(cookie)).unwrap_or_default()
    };
    Ok(filters.iter().map(take).collect())
}

pub(crate) fn has_any(socket: &mut Socket, ifindex: u32) -> Result<bool, Error> {
    Ok(installed::read(socket, ifindex)?.iter().any(|filter| filter.cookie.is_some()))
}

fn add_all(
    socket: &mut Socket,
    ifindex: u32,
    filters: &[(Cookie, &FlowerFilter)],
    mut priorities: Priorities,
) -> Result<(), Error> {
    if !filters.is_empty() {
        ensure_qdisc(socket, ifindex)?;
    }
    for &(cookie, filter) in filters {
        let protocol = keys::protocol(filter);
        let priority = priorities.assign(cookie, protocol).ok_or(Error::NoFreePriority)?;
        let mut add = |filter: &FlowerFilter| {
            let attributes = keys::attributes(filter, cookie.placement(), cookie.bytes());
            let request = filter_message(ifindex, priority, protocol, TcHandle::UNSPEC, attributes);
            socket.request(Request::NewTrafficFilter(request), NLM_F_CREATE | NLM_F_EXCL)
        };
        let mut answer = add(filter)?;
        // Some NICs cannot tell first from later fragments. Passing both still protects the failsafe.
        if answer.is_err() && filter.verdict == Verdict::Pass && filter.fragment == Some(Fragment::First) {
            answer = add(&FlowerFilter { fragment: Some(Fragment::Any), ..filter.clone() })?;
        }
        answer.map_err(|refusal| explain(socket, ifindex, cookie.placement(), refusal))?;
    }
    Ok(())
}

fn explain(socket: &mut Socket, ifindex: u32, placement: Placement, refusal: Refusal) -> Error {
    let is_unrelated_to_driver = [libc::ENOENT, libc::EPERM, libc::ENODEV].contains(&refusal.errno);
    if placement == Placement::Software || is_unrelated_to_driver {
        return Error::Kernel { action: "add a flower filter", modules: MODULES, refusal };
    }
    Error::Offload { interface: interface_name(socket, ifindex), refusal }
}

fn ensure_qdisc(socket: &mut Socket, ifindex: u32) -> Result<(), Error> {
    if qdisc::of_interface(socket, ifindex)?.iter().any(qdisc::Qdisc::is_ingress) {
        return Ok(());
    }
    let handle = TcHandle { major: u16::MAX, minor: 0 };
    let clsact = message(ifindex, TcHandle::CLSACT, handle, vec![TcAttribute::Kind("clsact".to_owned())]);
    match socket.request(Request::NewQueueDiscipline(clsact), NLM_F_CREATE | NLM_F_EXCL)? {
        Err(refusal) if refusal.errno != libc::EEXIST => {
            Err(Error::Kernel { action: "add the clsact qdisc", modules: MODULES, refusal })
        }
        _ => Ok(()),
    }
}

/// Removes Sluice's other filters one by one, because another owner's filter could share their priority.
fn remove_all_but(
    socket: &mut Socket,
    ifindex: u32,
    mut installed: Vec<Installed>,
    kept: &BTreeSet<Cookie>,
) -> Result<(), Error> {
    installed.retain(|filter| filter.cookie.is_some_and(|cookie| !kept.contains(&cookie)));
    installed.sort_by_key(|filter| filter.priority);
    for filter in installed.iter().rev() {
        let request = filter_message(ifindex, filter.priority, filter.protocol, filter.handle, Vec::new());
        match socket.request(Request::DelTrafficFilter(request), NO_FLAGS)? {
            Err(refusal) if refusal.errno != libc::ENOENT => {
                return Err(Error::refused("remove a flower filter", refusal));
            }
            _ => {}
        }
    }
    Ok(())
}

fn filter_message(
    ifindex: u32,
    priority: u16,
    protocol: u16,
    handle: TcHandle,
    attributes: Vec<TcAttribute>,
) -> TcMessage {
    let mut message = message(ifindex, PARENT, handle, attributes);
    message.header.info = TcHandle { major: priority, minor: protocol.to_be() }.into();
    message
}
