//! Emits the code that compares the signatures of one layout with the collected facts.

use std::collections::BTreeMap;

use sluice_plan::match_program::Operation::{
    Add, And, Divide, Move, Multiply, Or, Remainder, ShiftRight, Subtract, Xor,
};
use sluice_plan::match_program::Relation::{Above, Below, Equal, NotEqual};
use sluice_plan::match_program::{Builder, Label};
use sluice_policy::pattern::{P0fQuirk, P0fSignature, P0fTtl, P0fVersion, P0fWindow};

use super::dispatch::dispatch;
use super::facts::{self, FACTS, RESULT, SCRATCH, TCP, WINDOW, WORD, shift};
use super::headers;
use super::options::{IPV4_HEADER, IPV6_HEADER};
use super::window::{DIVISORS, Divisor, MIN_MSS, Scope, Unit};

const WINDOW_OFFSET: u32 = 14;

/// All of a signature but its layout and window. It holds if `facts & mask` lies between `least` and `least + ttl_span`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Condition {
    mask: u64,
    least: u64,
    ttl_span: u64,
}

impl Condition {
    fn of(signature: &P0fSignature) -> Condition {
        let (min_ttl, max_ttl) = match signature.ttl {
            P0fTtl::Initial(ttl) => (ttl.saturating_sub(P0fTtl::MAX_DISTANCE), ttl),
            P0fTtl::AtMost(ttl) => (0, ttl),
        };
        let mut mask = facts::QUIRKS | (facts::CLASSES & !accepted_classes(signature));
        let mut least = signature.quirks.iter().map(|quirk| facts::bit(*quirk)).sum();
        for (field, value) in [
            (facts::TTL, Some(u64::from(min_ttl))),
            (facts::SCALE, signature.scale.map(u64::from)),
            (facts::MSS, signature.mss.map(u64::from)),
            (facts::IP_OPTIONS, Some(u64::from(signature.ip_options_length / 4))),
            (facts::PAYLOAD, signature.has_payload.map(u64::from)),
        ] {
            if let Some(value) = value {
                mask |= field;
                least |= value << shift(field);
            }
        }
        Condition { mask, least, ttl_span: (max_ttl - min_ttl).into() }
    }
}

fn accepted_classes(signature: &P0fSignature) -> u64 {
    let has = |quirk| signature.quirks.contains(&quirk);
    let [[neither, only_id], [only_df, df_and_id]] = facts::IPV4_CLASSES;
    let ipv4 = match [P0fQuirk::DontFragment, P0fQuirk::NonZeroId, P0fQuirk::ZeroId].map(has) {
        [true, true, false] => df_and_id,
        [true, false, false] => only_df,
        [false, false, false] => only_id,
        [false, false, true] => neither,
        _ => 0,
    };
    let [without_flow_label, with_flow_label] = facts::IPV6_CLASSES;
    let ipv6 = if has(P0fQuirk::FlowLabel) { with_flow_label } else { without_flow_label };
    match signature.version {
        Some(P0fVersion::V4) => ipv4,
        Some(P0fVersion::V6) => ipv6,
        None => ipv4 | ipv6,
    }
}

/// The result bits that each condition sets.
type Conditions = BTreeMap<Condition, u64>;

#[derive(Default)]
pub struct Signatures {
    by_window: BTreeMap<P0fWindow, Conditions>,
    all_bits: u64,
}

impl Signatures {
    pub fn add(&mut self, signature: &P0fSignature, bit: u64) {
        *self.by_window.entry(signature.window).or_default().entry(Condition::of(signature)).or_default() |=
            bit;
        self.all_bits |= bit;
    }

    /// Emits the comparisons, and the exit with their result. Each step loads the window again, so the verifier's paths merge.
    pub fn emit(&self, code: &mut Builder) {
        if let Some(conditions) = self.by_window.get(&P0fWindow::Any) {
            self.compare(code, conditions);
        }
        let mut sizes = Vec::new();
        let mut divisors = Vec::new();
        let mut of_mss = Vec::new();
        let mut of_mtu = Vec::new();
        for (window, conditions) in &self.by_window {
            match *window {
                P0fWindow::Any => {}
                P0fWindow::Exactly(size) => sizes.push((size.into(), conditions)),
                P0fWindow::DivisibleBy(divisor) => divisors.push((u64::from(divisor), conditions)),
                P0fWindow::MssTimes(factor) => of_mss.push((factor.into(), conditions)),
                P0fWindow::MtuTimes(factor) => of_mtu.push((factor.into(), conditions)),
            }
        }
        if !sizes.is_empty() {
            let done = code.label();
            code.load(SCRATCH, 2, Some(TCP), WINDOW_OFFSET);
            self.select(code, sizes, done);
            code.bind(done);
        }
        for (divisor, conditions) in divisors {
            let done = code.label();
            code.load(SCRATCH, 2, Some(TCP), WINDOW_OFFSET);
            code.compute32(SCRATCH, Remainder, divisor);
            code.jump_if(SCRATCH, NotEqual, 0, done);
            self.compare(code, conditions);
            code.bind(done);
        }
        if !of_mss.is_empty() || !of_mtu.is_empty() {
            let mss = code.label();
            let mtu = code.label();
            let done = code.label();
            find_factor(code, mss, (!of_mtu.is_empty()).then_some(mtu), done);
            for (label, factors) in [(mss, of_mss), (mtu, of_mtu)] {
                code.bind(label);
                self.select(code, factors, done);
            }
            code.bind(done);
        }
        code.exit(RESULT);
    }

    /// Compares the conditions whose key is in [`SCRATCH`], and jumps to `done`.
    fn select(&self, code: &mut Builder, cases: Vec<(u64, &Conditions)>, done: Label) {
        dispatch(code, SCRATCH, cases, done, |code, _, conditions| {
            self.compare(code, conditions[0]);
            code.jump(done);
        });
    }

    fn compare(&self, code: &mut Builder, conditions: &Conditions) {
        for (condition, &bits) in conditions {
            let next = code.label();
            code.set(SCRATCH, FACTS);
            code.compute(SCRATCH, And, condition.mask);
            code.compute(SCRATCH, Subtract, condition.least);
            code.jump_if(SCRATCH, Above, condition.ttl_span, next);
            // No other condition can add a bit, so the program ends here.
            if bits == self.all_bits {
                code.exit(bits);
            } else {
                code.compute(RESULT, Or, bits);
                // These two cancel out, and make the verifier forget which bits are set.
                code.compute(RESULT, Xor, FACTS);
                code.compute(RESULT, Xor, FACTS);
            }
            code.bind(next);
        }
    }
}

/// Jumps to `mss` or `mtu` with the window's factor in [`SCRATCH`], or else to `none`. No signature has the factor 0.
fn find_factor(code: &mut Builder, mss: Label, mtu: Option<Label>, none: Label) {
    code.load(WINDOW, 2, Some(TCP), WINDOW_OFFSET);
    for (index, (unit, divisor, scope)) in DIVISORS.into_iter().enumerate() {
        let Some(target) = (if unit == Unit::Mss { Some(mss) } else { mtu }) else { break };
        let next = code.label();
        match scope {
            Scope::All => {}
            Scope::Timestamped => skip_without(code, facts::TIMESTAMPED, next),
            Scope::Ipv6 => skip_without(code, facts::IPV6, next),
        }
        load_divisor(code, divisor);
        if index == 0 {
            // The first divisor is the MSS itself.
            code.jump_if(WORD, Below, u64::from(MIN_MSS), none);
        }
        // The divisor leaves no remainder if the quotient times the divisor equals the window.
        code.set(SCRATCH, WINDOW);
        code.compute32(SCRATCH, Divide, WORD);
        code.compute(WORD, Multiply, SCRATCH);
        code.compute(WORD, Xor, WINDOW);
        code.jump_if(WORD, Equal, 0, target);
        code.bind(next);
    }
    code.jump(none);
}

/// Jumps unless the facts have one of the bits. It tests a copy, so the verifier learns nothing about the facts.
fn skip_without(code: &mut Builder, bits: u64, target: Label) {
    code.set(SCRATCH, FACTS);
    code.compute(SCRATCH, And, bits);
    code.jump_if(SCRATCH, Equal, 0, target);
}

/// Puts the divisor in [`WORD`].
fn load_divisor(code: &mut Builder, divisor: Divisor) {
    let load_mss = |code: &mut Builder| {
        code.compute32(WORD, Move, FACTS);
        code.compute(WORD, ShiftRight, shift(facts::MSS));
    };
    match divisor {
        Divisor::Constant(bytes) => code.set(WORD, u64::from(bytes)),
        Divisor::MssPlus(0) => load_mss(code),
        Divisor::MssPlus(bytes) => {
            load_mss(code);
            code.compute(WORD, if bytes < 0 { Subtract } else { Add }, u64::from(bytes.unsigned_abs()));
        }
        Divisor::MssPlusHeaders => {
            let done = code.label();
            load_mss(code);
            headers::load_tcp_length(code, SCRATCH);
            code.compute(WORD, Add, SCRATCH);
            code.set(SCRATCH, FACTS);
            code.compute(SCRATCH, And, facts::IP_OPTIONS);
            // Shifting by two bits less converts the words to bytes.
            code.compute(SCRATCH, ShiftRight, shift(facts::IP_OPTIONS) - 2);
            code.compute(WORD, Add, SCRATCH);
            code.compute(WORD, Add, u64::from(IPV4_HEADER));
            skip_without(code, facts::IPV6, done);
            code.compute(WORD, Add, u64::from(IPV6_HEADER - IPV4_HEADER));
            code.bind(done);
        }
    }
}
