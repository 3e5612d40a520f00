//! `kubectl sluice revoke`.

use std::process::ExitCode;

use sluice_proto::v1::RevokeRequest;

use crate::args::{Connection, Revoke};
use crate::connect::{answer, connect};
use crate::output::print_line;

pub async fn run(connection: &Connection, args: &Revoke) -> anyhow::Result<ExitCode> {
    let node = &args.node;
    let request = RevokeRequest { node: node.clone(), force: args.force };
    let revoked = answer(connect(connection).await?.revoke(request).await)?;
    print_line(format_args!("{node}: all of its certificates are revoked; it gets no more updates"))?;
    if revoked.joins_by_token {
        print_line(format_args!(
            "if it was unreachable, statuses and rollouts no longer wait for it; to let it rejoin: kubectl sluice \
             join {node}"
        ))?
    } else {
        print_line(format_args!(
            "its agent can get a new certificate with its ServiceAccount token; to keep the node out, delete it: \
             kubectl delete node {node}"
        ))?
    }
    Ok(ExitCode::SUCCESS)
}
