use super::*;

const TIMERS: Bfd = Bfd { interval: Duration::from_millis(300), multiplier: 3 };

/// Two machines on a simulated clock.
struct Link {
    node: Machine,
    router: Machine,
    now: Instant,
    is_node_silent: bool,
}

impl Link {
    fn up() -> Self {
        let now = Instant::now();
        let [node, router] = [TIMERS; 2].map(|timers| Machine::new(timers, now));
        let mut link = Self { node, router, now, is_node_silent: false };
        link.assert_stays_up();
        link
    }

    fn run(&mut self, milliseconds: u32) {
        for _ in 0..milliseconds {
            self.now += Duration::from_millis(1);
            if let Some(packet) = self.node.advance(self.now).filter(|_| !self.is_node_silent) {
                self.router.receive(&packet, self.now);
            }
            if let Some(packet) = self.router.advance(self.now) {
                self.node.receive(&packet, self.now);
            }
        }
    }

    fn assert_stays_up(&mut self) {
        self.is_node_silent = false;
        self.run(10_000);
        assert!(self.node.is_up() && self.router.is_up());
        assert!(!self.node.take_failure() && !self.router.take_failure());
    }

    fn fails_after_silence(&mut self, milliseconds: u32) -> bool {
        self.is_node_silent = true;
        self.run(milliseconds);
        self.router.take_failure()
    }
}

#[test]
fn silence_is_detected_after_three_intervals() {
    let mut link = Link::up();
    assert!(!link.fails_after_silence(600));
    assert!(link.fails_after_silence(300));
    assert!(link.node.take_failure());
    link.assert_stays_up();
}

#[test]
fn only_the_first_packet_after_silence_has_the_peers_discriminator() {
    let mut link = Link::up();
    let expiry = link.now + TIMERS.interval * 3;
    let packets = Vec::from_iter(std::iter::from_fn(|| link.node.advance(expiry)));
    let found = Vec::from_iter(packets.iter().map(|packet| (packet.state, packet.your_discriminator)));
    assert_eq!(found, [(State::Down, link.router.discriminator), (State::Down, 0)]);
}

#[test]
fn timers_change_without_a_failure() {
    let mut link = Link::up();
    for interval in [3_000, 50].map(Duration::from_millis) {
        link.node.set_timers(Bfd { interval, ..TIMERS });
        link.assert_stays_up();
    }
}

#[test]
fn disabling_is_no_failure() {
    let mut link = Link::up();
    link.router.receive(&link.node.disable(), link.now);
    assert!(!link.router.is_up() && !link.fails_after_silence(5_000));
}

#[test]
fn successor_continues_a_paused_session() {
    let mut link = Link::up();
    link.router.receive(&link.node.pause(Duration::from_secs(30)).unwrap(), link.now);
    assert!(!link.fails_after_silence(29_000));
    link.node = Machine::new(TIMERS, link.now);
    link.assert_stays_up();
    assert!(link.fails_after_silence(900));
}

#[test]
fn packet_for_another_session_is_ignored() {
    let mut link = Link::up();
    let your_discriminator = link.node.discriminator % 2 + 1;
    link.node.receive(&Packet { state: State::Down, your_discriminator, ..link.router.packet() }, link.now);
    link.assert_stays_up();
}
