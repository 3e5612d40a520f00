//! Reads the CA from its Secret, creates it if there is none, and publishes its certificate for the agents and the CLI.

mod keeper;

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use anyhow::Context;
use futures::StreamExt;
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use kube::api::{Api, Patch, PatchParams, PostParams};
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Client, ResourceExt};
use serde_json::json;
use sluice_pki::{CertificateAuthority, Directory};
use tokio::time::{Instant, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

use crate::args::RunArgs;
use crate::common_labels;
use keeper::Keeper;

const CONFIG_MAP: &str = "sluice-ca";
/// The chart sets this label, and rejects it as a common label.
const CHART_LABEL: &str = "app.kubernetes.io/instance";
const FIELD_MANAGER: &str = "sluice-operator";
const HTTP_CONFLICT: u16 = 409;
const CHECK_INTERVAL: Duration = Duration::from_secs(15);
const TIMEOUT: Duration = Duration::from_secs(5);

/// Loads the CA at startup.
///
/// Prefers the Secret to `--ca-dir`, because a kubelet updates mounted files late. The files serve while the API server is down.
pub async fn load(client: &Client, args: &RunArgs) -> anyhow::Result<CertificateAuthority> {
    let mounted = args.ca_dir.as_deref().map(read_directory);
    match (&args.state.ca_secret, mounted) {
        (Some(name), mounted) => match sync(client, args, name).await {
            Ok(authority) => Ok(authority),
            Err(error) => mounted.and_then(Result::ok).ok_or(error),
        },
        (None, Some(mounted)) => mounted,
        (None, None) => Ok(Directory::open(&args.data, SystemTime::now())?.authority),
    }
}

/// Keeps the certificate published. Stops the operator when the Secret holds another valid CA, so that it restarts with that one.
pub async fn follow(
    client: Client,
    args: RunArgs,
    current: Arc<CertificateAuthority>,
    stop: CancellationToken,
) {
    let Some(name) = &args.state.ca_secret else { return };
    let secrets = Api::<Secret>::namespaced(client.clone(), &args.namespace);
    let only_ours = watcher::Config::default().fields(&format!("metadata.name={name}"));
    let mut versions = watcher(secrets.clone(), only_ours).default_backoff().applied_objects().boxed();
    let mut keeper = Keeper::default();
    loop {
        let check_at = Instant::now() + CHECK_INTERVAL;
        loop {
            tokio::select! {
                biased;
                Some(version) = versions.next(), if args.state.create_ca => match version {
                    Ok(secret) => repair(&secrets, &mut keeper, &secret).await,
                    Err(error) => tracing::debug!(%error, "cannot watch the CA's Secret"),
                },
                () = sleep_until(check_at) => break,
            }
        }
        match sync(&client, &args, name).await {
            Ok(authority) if authority.pem() == current.pem() => {}
            Ok(_) => break,
            Err(error) => tracing::warn!(error = format!("{error:#}"), "cannot publish the CA's certificate"),
        }
    }
    tracing::warn!("the CA has changed, so the operator restarts");
    stop.cancel();
}

async fn repair(secrets: &Api<Secret>, keeper: &mut Keeper, secret: &Secret) {
    let Some(repaired) = keeper.repair(secret) else { return };
    let name = secret.name_any();
    match timeout(TIMEOUT, secrets.replace(&name, &PostParams::default(), &repaired)).await {
        Ok(Ok(_)) => tracing::info!(secret = name, "protected the CA from an apply of the chart"),
        // After a conflict, the watch delivers the newer version.
        Ok(Err(kube::Error::Api(status))) if status.code == HTTP_CONFLICT => {}
        Ok(Err(error)) => {
            tracing::warn!(secret = name, %error, "cannot protect the CA from an apply of the chart")
        }
        Err(_) => tracing::warn!(secret = name, "cannot protect the CA: the API server is not responding"),
    }
}

fn read_directory(directory: &Path) -> anyhow::Result<CertificateAuthority> {
    let read = |name: &str| {
        let file = directory.join(name);
        let text = std::fs::read(&file).and_then(|bytes| sluice_text::decode(&bytes));
        text.with_context(|| format!("--ca-dir: {}", file.display()))
    };
    Ok(CertificateAuthority::from_pem(&read("ca.crt")?, &read("ca.key")?)?)
}

/// Reads or creates the CA in the Secret, and publishes its certificate. `client` must add no labels.
async fn sync(client: &Client, args: &RunArgs, name: &str) -> anyhow::Result<CertificateAuthority> {
    let steps = async {
        let labels = args.state.common_labels.clone().unwrap_or_default();
        let labelling = common_labels::add_to_writes(client.clone(), &labels);
        let secrets = Api::namespaced(labelling.clone(), &args.namespace);
        let secret = if args.state.create_ca {
            get_or_create(&secrets, name).await?
        } else {
            secrets.get(name).await?
        };
        let authority = parse(&secret)?;
        let maps = Api::namespaced(client.clone(), &args.namespace);
        publish(&maps, &Api::namespaced(labelling, &args.namespace), authority.pem()).await?;
        Ok(authority)
    };
    let result = timeout(TIMEOUT, steps).await.context("the API server is not responding").flatten();
    result.with_context(|| format!("the CA in the Secret {}/{name}", args.namespace))
}

/// Returns the Secret, after writing a new CA into it if it is missing or empty.
///
/// Several replicas agree on one CA, because only the first write succeeds.
async fn get_or_create(secrets: &Api<Secret>, name: &str) -> anyhow::Result<Secret> {
    let mut secret = secrets.get_opt(name).await?.unwrap_or_default();
    if secret.data.as_ref().is_some_and(|data| !data.is_empty()) {
        return Ok(secret);
    }
    let (_, new) = CertificateAuthority::generate(SystemTime::now())?;
    secret.metadata.name = Some(name.to_owned());
    secret.string_data =
        Some([("ca.crt".to_owned(), new.certificate), ("ca.key".to_owned(), new.key)].into());
    let written = match secret.resource_version() {
        Some(_) => secrets.replace(name, &PostParams::default(), &secret).await,
        None => secrets.create(&PostParams::default(), &secret).await,
    };
    match written {
        Err(kube::Error::Api(status)) if status.code == HTTP_CONFLICT => Ok(secrets.get(name).await?),
        Err(error) => Err(error.into()),
        Ok(secret) => {
            tracing::info!(secret = name, "created a CA");
            Ok(secret)
        }
    }
}

/// Reads the CA from `ca.crt` and `ca.key`, or else from `tls.crt` and `tls.key`.
///
/// The keys count only in pairs, because cert-manager writes the issuer's certificate to `ca.crt`.
fn parse(secret: &Secret) -> anyhow::Result<CertificateAuthority> {
    let text = |key: &str| Some(String::from_utf8_lossy(&secret.data.as_ref()?.get(key)?.0));
    let pair = text("ca.crt").zip(text("ca.key")).or_else(|| text("tls.crt").zip(text("tls.key")));
    let (certificate, key) = pair.context("it needs the keys ca.crt and ca.key, or tls.crt and tls.key")?;
    Ok(CertificateAuthority::from_pem(&certificate, &key)?)
}

/// Writes the CA's certificate to the ConfigMap.
///
/// Also applies a certificate that only the chart has written, because the next upgrade removes the fields that Helm alone owns.
/// The labels of the chart's ConfigMap stay the chart's alone, because Helm cannot change a field that it shares.
async fn publish(maps: &Api<ConfigMap>, labelling: &Api<ConfigMap>, certificate: &str) -> kube::Result<()> {
    let current = maps.get_opt(CONFIG_MAP).await?.unwrap_or_default();
    let is_from_chart = current.labels().contains_key(CHART_LABEL);
    let ours = current.managed_fields().iter().find(|entry| entry.manager.as_deref() == Some(FIELD_MANAGER));
    let owned = ours.and_then(|entry| entry.fields_v1.as_ref());
    let shares_labels = is_from_chart && owned.is_some_and(|fields| fields.0.get("f:metadata").is_some());
    let published = current.data.as_ref().and_then(|data| data.get("ca.crt"));
    if ours.is_some() && !shares_labels && published.is_some_and(|published| published == certificate) {
        return Ok(());
    }

    let metadata = json!({"name": CONFIG_MAP});
    let data = json!({"ca.crt": certificate});
    let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data});
    let writer = if is_from_chart { maps } else { labelling };
    writer.patch(CONFIG_MAP, &PatchParams::apply(FIELD_MANAGER).force(), &Patch::Apply(map)).await?;
    Ok(())
}
