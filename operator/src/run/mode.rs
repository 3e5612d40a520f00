//! Sets up the source, the CA and the writers, for a cluster or for a directory.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::{Duration, SystemTime};

use anyhow::Context;
use kube::Client;
use sluice_index::Desired;
use sluice_pki::{CertificateAuthority, Directory};
use sluice_plan::Fleet;
use sluice_source::directory::POLICY_DIRECTORY_FILE;
use sluice_source::kubernetes::StaticConfig;
use sluice_source::{directory, kubernetes};
use sluice_status::writer::directory::DirectoryWriter;
use sluice_status::writer::kubernetes::KubernetesWriter;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::admin::auth::Authorizer;
use crate::advertise_address::OwnAddress;
use crate::args::{Reach, RunArgs};
use crate::enroll::join_token::EnrollmentMode;
use crate::enroll::token_review::ReviewedTokens;
use crate::publish::StatusSink;
use crate::publish::taint;
use crate::services::ServiceController;
use crate::succession::{Succession, restore_barrier};
use crate::takeover::Exclusivity;
use crate::{cluster_ca, common_labels, eviction};

/// The file in the data directory that keeps the guards of the policy files across restarts.
const POLICY_HISTORY_FILE: &str = "policy-history.json";

/// The parts that differ between a cluster and a directory.
pub struct ModeParts {
    pub desired: watch::Receiver<Arc<Desired>>,
    pub relist: watch::Sender<u64>,
    pub authority: Arc<CertificateAuthority>,
    pub enrollment: EnrollmentMode,
    pub authorizer: Authorizer,
    pub writer: StatusSink,
    pub taint: Option<taint::Settings>,
    pub services: Option<ServiceController>,
    pub own_address: Option<OwnAddress>,
    pub succession: Option<Succession>,
    pub exclusivity: Option<Exclusivity>,
}

pub async fn directory_parts(path: &Path, args: &RunArgs) -> anyhow::Result<ModeParts> {
    if args.readiness_taint {
        anyhow::bail!("--readiness-taint works only with --source kubernetes");
    }
    std::fs::create_dir_all(&args.data).with_context(|| format!("--data {}", args.data.display()))?;
    let pki = match &args.ca_dir {
        Some(shared) => Directory::at(shared.clone(), SystemTime::now())?,
        None => Directory::open(&args.data, SystemTime::now())?,
    };
    let note = args.data.join(POLICY_DIRECTORY_FILE);
    let absolute = std::path::absolute(path)?;

    std::fs::write(&note, absolute.as_os_str().as_encoded_bytes())
        .with_context(|| note.display().to_string())?;

    let writer = DirectoryWriter::new(args.data.join("status")).context("status directory")?;
    if args.replica.is_some() {
        // Another replica may be leader now, so these files may be stale.
        writer.clear().context("status directory")?;
    }
    let remote_port = (!args.listen.ip().is_loopback()).then_some(args.listen.port());
    let pki_path = pki.path().to_owned();
    let authority = Arc::new(pki.authority);
    tokio::spawn(keep_admin_certificate_valid(pki_path, Arc::downgrade(&authority)));
    Ok(ModeParts {
        desired: directory::watch(path, Some(args.data.join(POLICY_HISTORY_FILE)), remote_port).await?,
        relist: watch::Sender::default(),
        authority,
        enrollment: EnrollmentMode::Tokens(pki.tokens),
        authorizer: Authorizer::Certificate,
        writer: StatusSink::Directory(writer),
        taint: None,
        services: None,
        own_address: None,
        succession: None,
        exclusivity: match args.reach {
            Reach::Fleet => None,
            Reach::OwnMachine => Some(Exclusivity::AllReplicas(1)),
        },
    })
}

/// Runs as long as the operator has its CA, which can be longer than the certificate's year.
async fn keep_admin_certificate_valid(pki: PathBuf, authority: Weak<CertificateAuthority>) {
    /// A renewal is due months before the certificate expires.
    const CHECK_INTERVAL: Duration = Duration::from_hours(24);
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let Some(authority) = authority.upgrade() else { return };
        if let Err(error) = Directory::renew_admin(&pki, &authority, SystemTime::now()) {
            tracing::warn!(%error, "cannot renew the administrator's certificate");
        }
    }
}

pub async fn cluster_parts(args: &RunArgs, stop: &CancellationToken) -> anyhow::Result<ModeParts> {
    let config = kube::Config::infer().await.context("no cluster: run in a pod, or set KUBECONFIG")?;
    let reviewing = Client::try_from(config.clone())?;
    let labels = args.state.common_labels.clone().unwrap_or_default();
    let client = common_labels::add_to_writes(reviewing.clone(), &labels);
    let watching = kubernetes::watching_client(config)?;

    let authority = Arc::new(cluster_ca::load(&reviewing, args).await?);
    tokio::spawn(cluster_ca::follow(reviewing.clone(), args.clone(), authority.clone(), stop.clone()));
    tokio::spawn(eviction::stop_when_replaced(client.clone(), args.clone(), stop.clone()));

    let succession = Succession::new(&client, args);
    let lease = match &succession {
        Some(succession) if args.replicas.len() <= 1 => Some(&succession.lease),
        _ => None,
    };
    let writing = lease.map_or_else(|| client.clone(), |lease| lease.guard(client.clone()));
    let exclusivity = match lease {
        Some(lease) => Exclusivity::Lease(Box::new(lease.clone())),
        None => Exclusivity::AllReplicas(args.replicas.len()),
    };

    let given = StaticConfig { fleet: fleet(args)?, agents_on: args.agents_on.clone() };
    let relist = watch::Sender::default();
    let desired = kubernetes::watch_cluster(watching.clone(), given, &relist.subscribe());
    let desired = match lease {
        Some(lease) => restore_barrier::spawn(desired, lease.clone()),
        None => desired,
    };
    Ok(ModeParts {
        own_address: OwnAddress::new(writing.clone(), args, desired.clone()),
        desired,
        succession,
        exclusivity: Some(exclusivity),
        relist,
        authority: authority.clone(),
        enrollment: EnrollmentMode::Reviewed(ReviewedTokens::new(reviewing.clone(), &args.namespace)),
        authorizer: Authorizer::AccessReview { client: reviewing, authority },
        writer: StatusSink::Kubernetes(Box::new(KubernetesWriter::new(writing.clone()))),
        services: Some(ServiceController { client: writing.clone(), settings: args.services.clone() }),
        taint: args.readiness_taint.then_some(taint::Settings {
            key: args.readiness_taint_key.clone().unwrap_or_else(|| taint::KEY.to_owned()),
            watching,
            writing,
        }),
    })
}

fn fleet(args: &RunArgs) -> anyhow::Result<Fleet> {
    let Some(file) = &args.fleet else { return Ok(Fleet::default()) };
    let text = std::fs::read(file).and_then(|bytes| sluice_text::decode(&bytes));
    let text = text.with_context(|| format!("--fleet {}", file.display()))?;
    directory::parse_fleet(file, &text).map_err(|problems| {
        let lines: Vec<String> = problems.iter().map(|problem| format!("--fleet {problem}")).collect();
        anyhow::anyhow!("{}", lines.join("\n"))
    })
}
