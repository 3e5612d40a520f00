//! Watches that restart with a new list after any failure of the API server.

use std::fmt::Debug;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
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

/// The delay before a retry doubles between these bounds. They are short, because an API server restarts in seconds and a single
/// operator cannot overload it.
const MIN_RETRY_DELAY: Duration = Duration::from_millis(200);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(3);

/// A kind that can be watched.
pub trait Watchable: Resource<DynamicType = ()> + Clone + Debug + Send + Sync + DeserializeOwned {}

impl<K> Watchable for K where K: Resource<DynamicType = ()> + Clone + Debug + Send + Sync + DeserializeOwned {}

/// Keeps a copy of every watched object in memory.
pub fn reflect<K: Watchable + 'static>(
    api: Api<K>,
    config: watcher::Config,
    changed: mpsc::Sender<()>,
) -> Store<K> {
    let (store, _) = reflect_with_relist(api, config, changed, never());
    store
}

/// The state of a watch at its last complete list.
#[derive(Default)]
pub struct ListProgress {
    /// The last relist request that the list reflects.
    pub relist_request: AtomicU64,
    /// The number of lists and watches that had failed before that list.
    pub errors: AtomicU64,
    /// The first error of a list since the last one that succeeded.
    pub failure: watch::Sender<Option<String>>,
}

/// Like [`reflect`], and lists again for each new number in `relist`.
pub fn reflect_with_relist<K: Watchable + 'static>(
    api: Api<K>,
    config: watcher::Config,
    changed: mpsc::Sender<()>,
    relist: watch::Receiver<u64>,
) -> (Store<K>, Arc<ListProgress>) {
    let watch = move || watcher(api.clone(), config.clone());
    let (store, writer) = reflector::store();
    let listed = Arc::<ListProgress>::default();
    let errors = Arc::new(AtomicU64::new(0));

    let progress = listed.clone();
    let current_request = relist.clone();
    let errors_so_far = errors.clone();
    let mut begun_request = 0;
    let apply = move |event: Event<K>| {
        match event {
            Event::Init => begun_request = *current_request.borrow(),
            Event::InitDone => {
                progress.failure.send_replace(None);
                progress.relist_request.store(begun_request, Ordering::Release);
                progress.errors.store(errors_so_far.load(Ordering::Relaxed), Ordering::Release);
            }
            Event::InitApply(_) | Event::Apply(_) | Event::Delete(_) => {}
        }
        true
    };

    let failure = listed.failure.clone();
    let failure_changed = changed.clone();
    let stream = events(watch, relist).modify(drop_field_sets);
    let stream = stream.inspect_err(move |error| {
        errors.fetch_add(1, Ordering::Relaxed);
        // A healthy server also ends watches with errors. The list that follows shows whether it is lost.
        if let watcher::Error::InitialListFailed(cause) = error
            && failure.borrow().is_none()
        {
            failure.send_replace(Some(super::api_error::message(cause)));
            let _ = failure_changed.try_send(());
        }
    });
    tokio::spawn(drive(stream.reflect(writer), apply, changed));
    (store, listed)
}

/// Removes the field sets of `managedFields`, which take several times the memory of the object.
/// Traces need only the entries' times.
fn drop_field_sets<K: Watchable>(object: &mut K) {
    for entry in object.meta_mut().managed_fields.iter_mut().flatten() {
        entry.fields_v1 = None;
    }
}

/// Returns a channel that never requests a relist. The watch then lists again only after errors.
pub fn never() -> watch::Receiver<u64> {
    watch::channel(0).1
}

/// Passes every event to `apply`, and signals `changed` if that returns true.
pub async fn drive<T>(
    stream: impl Stream<Item = Result<Event<T>, watcher::Error>>,
    mut apply: impl FnMut(Event<T>) -> bool,
    changed: mpsc::Sender<()>,
) {
    let mut stream = Box::pin(stream);
    while let Some(event) = stream.next().await {
        match event {
            Ok(event) => {
                if apply(event) {
                    let _ = changed.try_send(());
                }
            }
            Err(error) => {
                tracing::warn!(%error, "a watch on the API server failed; keeping the last known state")
            }
        }
    }
}

/// Names the owner of an address for messages, such as `Service web/shop`.
pub fn owner<K: Resource<DynamicType = ()>>(object: &K) -> String {
    format!("{} {}/{}", K::kind(&()), object.namespace().unwrap_or_default(), object.name_any())
}

/// Returns the events of a watch that restarts with a list after each error, and for each new number in `relist`.
///
/// Resuming from the last resource version would miss changes if the API server came back with an older store, because new writes
/// would then have versions that seem to be known.
pub fn events<K, S>(
    watch: impl Fn() -> S + Send,
    relist: watch::Receiver<u64>,
) -> impl Stream<Item = Result<Event<K>, watcher::Error>> + Send
where
    K: Send,
    S: Stream<Item = Result<Event<K>, watcher::Error>> + Send,
{
    stream::unfold(
        (None, Duration::ZERO, watch, relist),
        |(mut stream, mut wait, watch, mut relist)| async move {
            let (event, stream) = loop {
                let mut running: Pin<Box<S>> = match stream.take() {
                    Some(running) => running,
                    None => {
                        sleep(wait).await;
                        wait = (wait * 2).clamp(MIN_RETRY_DELAY, MAX_RETRY_DELAY);
                        Box::pin(watch())
                    }
                };
                tokio::select! {
                    biased;
                    Ok(()) = relist.changed() => wait = Duration::ZERO,
                    event = running.next() => break (event?, running),
                }
            };
            // `Init` precedes the request, so it does not show that the server responds.
            if event.as_ref().is_ok_and(|event| !matches!(event, Event::Init)) {
                wait = MIN_RETRY_DELAY;
            }
            let stream = if event.is_ok() { Some(stream) } else { None };
            Some((event, (stream, wait, watch, relist)))
        },
    )
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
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
    async fn a_watch_relists_after_each_error() {
        let whole =
            || vec![Ok(Event::Init), Ok(Event::InitApply(1)), Ok(Event::InitDone), Ok(Event::Apply(2))];
        let first = whole().into_iter().chain([lost()]).collect();
        let (words, took) = told(vec![first, whole()]).await;
        assert_eq!(words, "init 1 done 2 lost init 1 done 2");
        assert_eq!(took, MIN_RETRY_DELAY);
    }

    #[tokio::test(start_paused = true)]
    async fn a_watch_relists_on_request() {
        let (ask, relist) = watch::channel(0);
        // A watch that hears nothing: its API server lost its power.
        let watch = || stream::iter([Ok(Event::Init), Ok(Event::<u8>::InitDone)]).chain(stream::pending());
        let mut events = Box::pin(events(watch, relist));
        let begun = Instant::now();
        for request in 1..4 {
            assert_matches!(events.next().await, Some(Ok(Event::Init)));
            assert_matches!(events.next().await, Some(Ok(Event::InitDone)));
            ask.send_replace(request);
        }
        assert_eq!(begun.elapsed(), Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn the_retry_delay_grows_until_the_server_responds() {
        let begun = || vec![Ok(Event::Init), lost()];
        let answered = || vec![Ok(Event::Init), Ok(Event::InitDone), lost()];
        let (_, took) = told((0..8).map(|_| begun()).collect()).await;
        assert_eq!(took.as_millis(), 200 + 400 + 800 + 1600 + 3000 * 4);
        let (_, took) = told(vec![begun(), begun(), answered(), begun()]).await;
        assert_eq!(took.as_millis(), 200 + 400 + 200 + 400);
    }
}
