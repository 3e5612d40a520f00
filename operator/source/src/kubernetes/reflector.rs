//! One watch that goes on whatever the API server does.

use std::fmt::Debug;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use futures::{Stream, StreamExt, TryStreamExt, stream};
use kube::api::Api;
use kube::runtime::reflector::Store;
use kube::runtime::watcher::Event;
use kube::runtime::{WatchStreamExt, reflector, watcher};
use kube::{Resource, ResourceExt};
use serde::de::DeserializeOwned;
use tokio::sync::{mpsc, watch};
use tokio::time::sleep;

use super::short_watches;

/// An API server that restarts is back in seconds, and one operator is no herd: after an error it is asked again this soon,
/// and while it does not answer at most this much later.
const SOON: Duration = Duration::from_millis(200);
const LATER: Duration = Duration::from_secs(3);

/// What can be followed.
pub trait Followed: Resource<DynamicType = ()> + Clone + Debug + Send + Sync + DeserializeOwned {}

impl<K> Followed for K where K: Resource<DynamicType = ()> + Clone + Debug + Send + Sync + DeserializeOwned {}

/// Every object whole, in memory.
pub fn reflect<K: Followed + 'static>(
    api: Api<K>,
    config: watcher::Config,
    changed: mpsc::Sender<()>,
) -> Store<K> {
    reflect_anew(api, config, changed, never()).0
}

/// What came before the last whole list.
#[derive(Default)]
pub struct Listed {
    /// The last request for one.
    pub asked: AtomicU64,
    /// How many lists and watches had failed.
    pub errors: AtomicU64,
    /// The first error of a list since the last one that succeeded.
    pub failure: watch::Sender<Option<String>>,
}

/// The same as [`reflect`], listed anew whenever that is `asked` for.
pub fn reflect_anew<K: Followed + 'static>(
    api: Api<K>,
    config: watcher::Config,
    changed: mpsc::Sender<()>,
    asked: watch::Receiver<u64>,
) -> (Store<K>, Arc<Listed>) {
    reflect_from(move || watcher(api.clone(), config.clone()), changed, asked)
}

/// Like [`reflect_anew`], for a kind that the previous release lacks. Its CRD and RBAC rules may be upgraded after the operator.
pub fn reflect_if_defined<K: Followed + 'static>(
    api: Api<K>,
    changed: mpsc::Sender<()>,
    asked: watch::Receiver<u64>,
) -> (Store<K>, Arc<Listed>, Arc<Access>) {
    let access = Arc::<Access>::default();
    let shared = access.clone();
    let watch = move || {
        let access = shared.clone();
        watcher(api.clone(), short_watches()).flat_map(move |event| empty_if_unavailable(event, &access))
    };
    let (store, listed) = reflect_from(watch, changed, asked);
    (store, listed, access)
}

/// Records whether a kind has been listed since the operator started.
#[derive(Default)]
pub struct Access {
    was_listed: AtomicBool,
    was_forbidden: AtomicBool,
}

impl Access {
    /// Whether the store is empty only because RBAC denies the list. The kind's objects may then still exist.
    pub fn is_denied(&self) -> bool {
        self.was_forbidden.load(Ordering::Acquire) && !self.was_listed.load(Ordering::Acquire)
    }
}

/// Turns "not found" into the end of an empty list, followed by a pause before the watcher lists again. Does the same with
/// "forbidden" until the first list succeeds, so that the other kinds keep working.
fn empty_if_unavailable<K>(
    event: Result<Event<K>, watcher::Error>,
    access: &Arc<Access>,
) -> impl Stream<Item = Result<Event<K>, watcher::Error>> + use<K> {
    let (event, pause) = match event {
        Err(watcher::Error::InitialListFailed(kube::Error::Api(status))) if status.code == 404 => {
            access.was_forbidden.store(false, Ordering::Release);
            (Ok(Event::InitDone), Some(LATER))
        }
        Err(watcher::Error::InitialListFailed(kube::Error::Api(status)))
            if status.code == 403 && !access.was_listed.load(Ordering::Acquire) =>
        {
            if !access.was_forbidden.swap(true, Ordering::AcqRel) {
                tracing::warn!(
                    "{}: apply the RBAC rules of this release's chart to use this kind",
                    status.message
                );
            }
            (Ok(Event::InitDone), Some(LATER))
        }
        other => (other, None),
    };
    // The store takes the list only after this event, so the flag is set when the next one is requested.
    let is_listed = pause.is_none() && matches!(event, Ok(Event::InitDone));
    let listed = is_listed.then(|| access.clone());
    let after = stream::once(async move {
        listed.inspect(|access| access.was_listed.store(true, Ordering::Release));
        if let Some(pause) = pause {
            sleep(pause).await;
        }
    });
    stream::iter([event]).chain(after.filter_map(|()| std::future::ready(None)))
}

fn reflect_from<
    K: Followed + 'static,
    S: Stream<Item = Result<Event<K>, watcher::Error>> + Send + 'static,
>(
    watch: impl Fn() -> S + Send + 'static,
    changed: mpsc::Sender<()>,
    asked: watch::Receiver<u64>,
) -> (Store<K>, Arc<Listed>) {
    let (store, writer) = reflector::store();
    let (listed, mut begun) = (Arc::<Listed>::default(), 0);
    let (note, request) = (listed.clone(), asked.clone());
    let errors = Arc::new(AtomicU64::new(0));
    let counted = errors.clone();
    let take = move |event: Event<K>| {
        match event {
            Event::Init => begun = *request.borrow(),
            Event::InitDone => {
                note.failure.send_replace(None);
                note.asked.store(begun, Ordering::Release);
                note.errors.store(counted.load(Ordering::Relaxed), Ordering::Release);
            }
            Event::InitApply(_) | Event::Apply(_) | Event::Delete(_) => {}
        }
        true
    };
    let stream = events(watch, asked).modify(drop_field_sets);
    let (failure, failed) = (listed.failure.clone(), changed.clone());
    let stream = stream.inspect_err(move |error| {
        errors.fetch_add(1, Ordering::Relaxed);
        // A healthy server also ends watches with errors. The list that follows shows whether it is lost.
        if let watcher::Error::InitialListFailed(cause) = error
            && failure.borrow().is_none()
        {
            failure.send_replace(Some(cause.to_string()));
            _ = failed.try_send(());
        }
    });
    tokio::spawn(drive(stream.reflect(writer), take, changed));
    (store, listed)
}

/// The parsed field sets of `managedFields` take several times the memory of the object. Traces need only the entries' times.
fn drop_field_sets<K: Followed>(object: &mut K) {
    object.meta_mut().managed_fields.iter_mut().flatten().for_each(|entry| entry.fields_v1 = None);
}

/// For what is not listed anew but after errors.
pub fn never() -> watch::Receiver<u64> {
    watch::channel(0).1
}

/// Passes every event to `take`, and signals `changed` if that returns true.
pub async fn drive<T>(
    stream: impl Stream<Item = Result<Event<T>, watcher::Error>>,
    mut take: impl FnMut(Event<T>) -> bool,
    changed: mpsc::Sender<()>,
) {
    let mut stream = Box::pin(stream);
    while let Some(event) = stream.next().await {
        match event {
            Ok(event) => {
                if take(event) {
                    let _ = changed.try_send(());
                }
            }
            Err(error) => {
                tracing::warn!(%error, "a watch on the API server failed; keeping the last known state")
            }
        }
    }
}

/// `Service web/shop`, as messages name whoever has an address.
pub fn owner<K: Resource<DynamicType = ()>>(object: &K) -> String {
    format!("{} {}/{}", K::kind(&()), object.namespace().unwrap_or_default(), object.name_any())
}

/// A watch that begins anew, with a list, after each error and when that is `asked` for. One that goes on from the version that it
/// knew hears nothing where the API server came back with an older store: what is written then has versions that seem to be known.
pub fn events<K, S>(
    watch: impl Fn() -> S + Send,
    asked: watch::Receiver<u64>,
) -> impl Stream<Item = Result<Event<K>, watcher::Error>> + Send
where
    K: Send,
    S: Stream<Item = Result<Event<K>, watcher::Error>> + Send,
{
    stream::unfold(
        (None, Duration::ZERO, watch, asked),
        |(mut stream, mut wait, watch, mut asked)| async move {
            let (event, stream) = loop {
                let mut going: Pin<Box<S>> = match stream.take() {
                    Some(going) => going,
                    None => {
                        sleep(wait).await;
                        wait = (wait * 2).clamp(SOON, LATER);
                        Box::pin(watch())
                    }
                };
                tokio::select! {
                    biased;
                    Ok(()) = asked.changed() => wait = Duration::ZERO,
                    event = going.next() => break (event?, going),
                }
            };
            // A list that was begun is no answer yet.
            if event.as_ref().is_ok_and(|event| !matches!(event, Event::Init)) {
                wait = SOON;
            }
            let stream = event.is_ok().then_some(stream);
            Some((event, (stream, wait, watch, asked)))
        },
    )
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicUsize;

    use tokio::time::Instant;

    use super::*;

    fn lost() -> Result<Event<u8>, watcher::Error> {
        Err(watcher::Error::NoResourceVersion)
    }

    /// What is told by watches of which each begins a list and comes so far, and how long it took.
    async fn told(watches: Vec<Vec<Result<Event<u8>, watcher::Error>>>) -> (String, Duration) {
        let (made, begun) = (AtomicUsize::new(0), Instant::now());
        let watches = std::sync::Mutex::new(watches.into_iter());
        let watch = || {
            made.fetch_add(1, Ordering::Relaxed);
            stream::iter(watches.lock().expect("nobody panicked").next().unwrap_or_default())
        };
        let word = |event: Result<Event<u8>, watcher::Error>| match event {
            Ok(Event::Init) => "init".to_owned(),
            Ok(Event::InitApply(object) | Event::Apply(object) | Event::Delete(object)) => object.to_string(),
            Ok(Event::InitDone) => "done".to_owned(),
            Err(_) => "lost".to_owned(),
        };
        let words: Vec<String> = events(watch, never()).map(word).collect().await;
        (words.join(" "), begun.elapsed())
    }

    #[tokio::test(start_paused = true)]
    async fn what_is_watched_is_listed_anew_after_each_error() {
        let whole =
            || vec![Ok(Event::Init), Ok(Event::InitApply(1)), Ok(Event::InitDone), Ok(Event::Apply(2))];
        let first = whole().into_iter().chain([lost()]).collect();
        let (words, took) = told(vec![first, whole()]).await;
        assert_eq!(words, "init 1 done 2 lost init 1 done 2");
        assert_eq!(took, SOON);
    }

    #[tokio::test(start_paused = true)]
    async fn what_is_watched_is_listed_anew_when_that_is_asked_for() {
        let (ask, asked) = watch::channel(0);
        // A watch that hears nothing: its API server lost its power.
        let watch = || stream::iter([Ok(Event::Init), Ok(Event::<u8>::InitDone)]).chain(stream::pending());
        let mut events = Box::pin(events(watch, asked));
        let begun = Instant::now();
        for request in 1..4 {
            assert!(matches!(events.next().await, Some(Ok(Event::Init))));
            assert!(matches!(events.next().await, Some(Ok(Event::InitDone))));
            ask.send_replace(request);
        }
        assert_eq!(begun.elapsed(), Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn a_forbidden_kind_counts_as_unread_only_until_its_first_list() {
        let forbidden = || {
            let status = kube::core::Status { code: 403, ..Default::default() };
            Err(watcher::Error::InitialListFailed(kube::Error::Api(status.into())))
        };
        let access = Arc::<Access>::default();
        let pass = async |event| empty_if_unavailable::<u8>(event, &access).collect::<Vec<_>>().await;
        assert!(matches!(pass(forbidden()).await[..], [Ok(Event::InitDone)]) && access.is_denied());
        assert!(matches!(pass(Ok(Event::InitDone)).await[..], [Ok(Event::InitDone)]) && !access.is_denied());
        assert!(matches!(pass(forbidden()).await[..], [Err(_)]), "the store keeps its objects");
    }

    #[tokio::test(start_paused = true)]
    async fn the_wait_grows_until_there_is_an_answer() {
        let begun = || vec![Ok(Event::Init), lost()];
        let answered = || vec![Ok(Event::Init), Ok(Event::InitDone), lost()];
        let (_, took) = told((0..8).map(|_| begun()).collect()).await;
        assert_eq!(took.as_millis(), 200 + 400 + 800 + 1600 + 3000 * 4);
        let (_, took) = told(vec![begun(), begun(), answered(), begun()]).await;
        assert_eq!(took.as_millis(), 200 + 400 + 200 + 400);
    }
}
