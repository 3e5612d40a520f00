//! Reconciles the queue of a class: fq_codel, or bfifo on kernels without it.

use netlink_packet_core::{DefaultNla, NLM_F_CREATE};
use netlink_packet_route::RouteNetlinkMessage;
use netlink_packet_route::tc::{TcAttribute, TcHandle, TcOption, TcQdiscFqCodelOption};
use sluice_netlink::{NO_FLAGS, Socket};

use super::class_id;
use crate::qdisc::Qdisc;
use crate::reply::{TCA_OPTIONS, Value};
use crate::request::message;
use crate::{Error, MIN_QUEUE_BYTES, ShapeClass};

const TCA_FQ_CODEL_TARGET: u16 = 1;
const TCA_FQ_CODEL_MEMORY_LIMIT: u16 = 9;
/// CoDel's defaults (RFC 8289).
const TARGET_MICROS: u32 = 5_000;
const INTERVAL_MICROS: u32 = 100_000;
const MAX_TARGET_MICROS: u32 = 1_000_000;
/// The kernel rounds the target down to units of 1,024 ns, so it reports a slightly lower one.
const TARGET_TOLERANCE_MICROS: u32 = 2;
/// The target delay must allow for 1.5 full frames, or CoDel keeps a slow class below its rate.
const TARGET_BYTES: u64 = 2_271;
/// fq_codel limits the memory of the packets' buffers, which is about twice their length.
const MEMORY_PER_BYTE: u32 = 2;
/// A merged packet can occupy a page for each segment.
const MIN_MEMORY_BYTES: u32 = 256 << 10;
/// fq_codel caps its memory limit at this value.
const MAX_MEMORY_BYTES: u32 = 1 << 31;

#[derive(Clone, Copy)]
enum Kind {
    FqCodel,
    Bfifo,
}

struct Leaf {
    limit_bytes: u32,
    memory_bytes: u32,
    target_micros: u32,
}

/// Adds the class's queue or updates it in place. A queue of another kind was put there by an administrator, and stays.
pub(super) fn set(
    socket: &mut Socket,
    ifindex: u32,
    class: &ShapeClass,
    current: Option<&Qdisc>,
) -> Result<(), Error> {
    let leaf = Leaf::new(class);
    let mut send = |kind, flags| {
        let message = message(ifindex, class_id(class.minor), TcHandle::UNSPEC, leaf.attributes(kind));
        socket.request(RouteNetlinkMessage::NewQueueDiscipline(message), flags)
    };
    // `send` fails if the socket does. Its inner result is the kernel's answer.
    let answer = match current {
        Some(qdisc) if !qdisc.is_default() => match (qdisc.kind.as_str(), Value(&qdisc.options)) {
            ("fq_codel", options) if !leaf.equals_fq_codel(options) => send(Kind::FqCodel, NO_FLAGS)?,
            ("bfifo", options) if options.u32_at(0) != Some(leaf.limit_bytes) => send(Kind::Bfifo, NO_FLAGS)?,
            _ => return Ok(()),
        },
        // The class has no queue yet, or only the kernel's default one.
        _ => match send(Kind::FqCodel, NLM_F_CREATE)? {
            // The kernel lacks fq_codel.
            Err(refusal) if refusal.errno == libc::ENOENT => send(Kind::Bfifo, NLM_F_CREATE)?,
            answer => answer,
        },
    };
    answer.map(drop).map_err(|refusal| Error::refused("set the queue of a shaping class", refusal))
}

impl Leaf {
    fn new(class: &ShapeClass) -> Leaf {
        let target = u32::try_from(TARGET_BYTES * 1_000_000 / class.bytes_per_second).unwrap_or(u32::MAX);
        Leaf {
            limit_bytes: class.queue_bytes.max(MIN_QUEUE_BYTES),
            memory_bytes: class
                .queue_bytes
                .saturating_mul(MEMORY_PER_BYTE)
                .clamp(MIN_MEMORY_BYTES, MAX_MEMORY_BYTES),
            target_micros: target.clamp(TARGET_MICROS, MAX_TARGET_MICROS),
        }
    }

    /// Whether an installed fq_codel already has these settings.
    fn equals_fq_codel(&self, options: Value<'_>) -> bool {
        let read = |kind| options.get(kind)?.u32_at(0);
        read(TCA_FQ_CODEL_MEMORY_LIMIT) == Some(self.memory_bytes)
            && read(TCA_FQ_CODEL_TARGET)
                .is_some_and(|target| target.abs_diff(self.target_micros) <= TARGET_TOLERANCE_MICROS)
    }

    fn attributes(&self, kind: Kind) -> Vec<TcAttribute> {
        match kind {
            Kind::FqCodel => {
                let options = [
                    TcQdiscFqCodelOption::Target(self.target_micros),
                    TcQdiscFqCodelOption::Interval(INTERVAL_MICROS - TARGET_MICROS + self.target_micros),
                    TcQdiscFqCodelOption::MemoryLimit(self.memory_bytes),
                ];
                let options = options.map(TcOption::FqCodel).to_vec();
                vec![TcAttribute::Kind("fq_codel".to_owned()), TcAttribute::Options(options)]
            }
            Kind::Bfifo => {
                let limit = DefaultNla::new(TCA_OPTIONS, self.limit_bytes.to_ne_bytes().to_vec());
                vec![TcAttribute::Kind("bfifo".to_owned()), TcAttribute::Other(limit)]
            }
        }
    }
}
