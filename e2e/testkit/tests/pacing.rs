//! Tests the timing of floods.

use std::sync::mpsc;
use std::time::{Duration, Instant};

use sluice_testkit::frame_sender::{Pacing, Sender};
use sluice_testkit::netns::{End, Netns, connect};
use sluice_testkit::skips_privileged;

const PER_SECOND: u64 = 10_000;
const FRAMES: u64 = 5_000;

/// Returns the share of the frames that follow their predecessor after 0.5 to 1.5 times the average interval.
fn share_on_time(pacing: Pacing) -> anyhow::Result<f64> {
    let (a, b) = (Netns::without_ipv6()?, Netns::without_ipv6()?);
    let end = |netns| End { netns, interface: "eth0", addresses: &[] };
    connect(end(&a), end(&b))?;
    let (record, times) = mpsc::channel();
    let frame = move |_, _: &mut [u8]| {
        _ = record.send(Instant::now());
        60
    };
    Sender::paced(pacing, &a, "eth0", PER_SECOND, FRAMES, frame).finish()?;
    let link: serde_json::Value = serde_json::from_str(&b.ip(&["-j", "-s", "link", "show", "eth0"])?)?;
    assert_eq!(link[0]["stats64"]["rx"]["packets"], FRAMES);

    let times: Vec<Instant> = times.iter().collect();
    let half = Duration::from_micros(500_000 / PER_SECOND);
    let on_time = times.windows(2).filter(|pair| (half..3 * half).contains(&(pair[1] - pair[0])));
    Ok(on_time.count() as f64 / FRAMES as f64)
}

mod alone {
    use super::*;

    #[test]
    fn an_even_flood_has_no_bursts() {
        if skips_privileged() {
            return;
        }
        let [even, bursts] = [Pacing::Even, Pacing::Bursts].map(|pacing| share_on_time(pacing).unwrap());
        println!("frames on time: {even} if even, {bursts} in bursts");
        assert!(even > 0.6 && bursts < 0.2);
    }
}
