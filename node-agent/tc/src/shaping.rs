//! Reconciles the root HTB qdisc, its classes and their queues.

mod htb;
mod leaf;

use std::collections::BTreeSet;

use netlink_packet_core::{NLM_F_CREATE, NLM_F_EXCL};
use netlink_packet_route::RouteNetlinkMessage as Request;
use netlink_packet_route::tc::TcHandle;
use sluice_netlink::{NO_FLAGS, Socket};

use crate::qdisc::{self, Qdisc};
use crate::reply::Object;
use crate::request::{dump, interface_name, message};
use crate::{Error, HANDLE, ShapeClass};

const ROOT: TcHandle = class_id(0);
const MODULES: &str = "sch_htb";

const fn class_id(minor: u16) -> TcHandle {
    TcHandle { major: HANDLE, minor }
}

pub(crate) fn set(socket: &mut Socket, ifindex: u32, classes: &[ShapeClass]) -> Result<(), Error> {
    validate(classes)?;
    let qdiscs = qdisc::of_interface(socket, ifindex)?;
    let has_own_root = qdiscs.iter().any(Qdisc::is_own_root);
    if classes.is_empty() {
        return if has_own_root { remove_root(socket, ifindex) } else { Ok(()) };
    }
    if !has_own_root {
        add_root(socket, ifindex, &qdiscs)?;
    }

    let replies =
        dump(socket, Request::GetTrafficClass(message(ifindex, ROOT, TcHandle::UNSPEC, Vec::new())))?;
    let installed: Vec<Object<'_>> =
        replies.iter().filter_map(|reply| Object::parse(reply.payload())).collect();
    for class in classes {
        let id = class_id(class.minor);
        let settings = htb::Class::new(class.bytes_per_second);
        let current = installed.iter().find(|object| object.header.handle == id);
        if current.and_then(|object| htb::Class::parse(object.options)) != Some(settings) {
            let request = Request::NewTrafficClass(message(ifindex, ROOT, id, settings.attributes()));
            socket
                .request(request, NLM_F_CREATE)?
                .map_err(|refusal| Error::refused("set a shaping rate", refusal))?;
        }
        leaf::set(socket, ifindex, class, qdiscs.iter().find(|qdisc| qdisc.parent == id))?;
    }

    remove_stale_classes(socket, ifindex, &installed, classes)
}

fn remove_stale_classes(
    socket: &mut Socket,
    ifindex: u32,
    installed: &[Object<'_>],
    classes: &[ShapeClass],
) -> Result<(), Error> {
    let is_stale = |id: &TcHandle| id.major == HANDLE && classes.iter().all(|class| class.minor != id.minor);
    for id in installed.iter().map(|object| object.header.handle).filter(is_stale) {
        let request = Request::DelTrafficClass(message(ifindex, TcHandle::UNSPEC, id, Vec::new()));
        socket
            .request(request, NO_FLAGS)?
            .map_err(|refusal| Error::refused("remove a shaping class", refusal))?;
    }
    Ok(())
}

fn validate(classes: &[ShapeClass]) -> Result<(), Error> {
    let mut used = BTreeSet::new();
    for class in classes {
        let is_duplicate = !used.insert(class.minor);
        if is_duplicate || class.minor == 0 || class.bytes_per_second == 0 {
            return Err(Error::InvalidClass { minor: class.minor });
        }
    }
    Ok(())
}

fn add_root(socket: &mut Socket, ifindex: u32, qdiscs: &[Qdisc]) -> Result<(), Error> {
    if let Some(foreign) = qdiscs.iter().find(|qdisc| !qdisc.is_default() && !qdisc.is_ingress()) {
        let interface = interface_name(socket, ifindex);
        return Err(Error::ForeignQdisc { interface, kind: foreign.kind.clone(), handle: foreign.handle });
    }
    // Without NLM_F_REPLACE the kernel replaces only a default qdisc, so a root that was added meanwhile is safe too.
    let request = Request::NewQueueDiscipline(message(ifindex, TcHandle::ROOT, ROOT, htb::root()));
    let answer = socket.request(request, NLM_F_CREATE | NLM_F_EXCL)?;
    answer.map(drop).map_err(|refusal| Error::Kernel {
        action: "add the HTB qdisc",
        modules: MODULES,
        refusal,
    })
}

fn remove_root(socket: &mut Socket, ifindex: u32) -> Result<(), Error> {
    let request = Request::DelQueueDiscipline(message(ifindex, TcHandle::ROOT, ROOT, Vec::new()));
    socket
        .request(request, NO_FLAGS)?
        .map(drop)
        .map_err(|refusal| Error::refused("remove the HTB qdisc", refusal))
}
