use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use sluice_plan::match_program::Layers;

use super::*;

const LOAD_CONSTANT: u16 = 0x00;
const LOAD_BYTE: u16 = 0x30;
const LOAD_INDEXED_BYTE: u16 = 0x50;
const LOAD_SLOT: u16 = 0x60;
const SET_INDEX: u16 = 0x01;
const INDEX_FROM_SLOT: u16 = 0x61;
const INDEX_FROM_LENGTH: u16 = 0x81;
const STORE: u16 = 0x02;
const TO_INDEX: u16 = 0x07;
const ADD_INDEX: u16 = 0x0c;
const DIVIDE_BY_INDEX: u16 = 0x3c;
const SHIFT_BY_INDEX: u16 = 0x6c;
const OR: u16 = 0x44;
const JUMP: u16 = 0x05;
const RETURN: u16 = 0x06;
const RETURN_ACCUMULATOR: u16 = 0x16;

fn plain(code: &[(u16, u32)]) -> Vec<ClassicInstruction> {
    code.iter().map(|&(code, constant)| ClassicInstruction(code, 0, 0, constant)).collect()
}

fn accepts(instructions: &[ClassicInstruction], frame: &[u8]) -> bool {
    let program = translate(instructions).unwrap();
    program.validate().unwrap();
    program.run(frame, Layers { network: 14, transport: 34, end: 60 }) == 1
}

#[test]
fn edge_cases_have_the_results_of_libpcap() {
    for (code, expected) in [
        (&[(LOAD_CONSTANT, 1), (SET_INDEX, 31), (SHIFT_BY_INDEX, 0)][..], true),
        (&[(LOAD_CONSTANT, 1), (SET_INDEX, 32), (SHIFT_BY_INDEX, 0)], false),
        (&[(LOAD_CONSTANT, 2), (SET_INDEX, 31), (SHIFT_BY_INDEX, 0)], false),
        (&[(SET_INDEX, 1), (DIVIDE_BY_INDEX, 0), (OR, 1)], true),
        (&[(SET_INDEX, 0), (DIVIDE_BY_INDEX, 0), (OR, 1)], false),
        (&[(LOAD_BYTE, 1), (LOAD_CONSTANT, 1)], true),
        (&[(LOAD_BYTE, 2), (LOAD_CONSTANT, 1)], false),
        (&[(SET_INDEX, u32::MAX), (LOAD_INDEXED_BYTE, 1)], false),
        (&[(ADD_INDEX, 0)], false),
        (&[(LOAD_SLOT, 7)], false),
    ] {
        assert_eq!(
            accepts(&plain(&[code, &[(RETURN_ACCUMULATOR, 0)]].concat()), &[9, 9]),
            expected,
            "{code:x?}"
        );
    }
}

#[test]
fn a_loop_runs_up_to_the_bound() {
    // Each byte is the offset of the next one, and 0 ends the chain.
    let mut code = plain(&[(LOAD_INDEXED_BYTE, 0), (TO_INDEX, 0), (JUMP, -4_i32 as u32), (RETURN, 1)]);
    code.insert(1, ClassicInstruction(0x15, 2, 0, 0));
    let chain = |links: usize| (1..=links as u8).chain([0]).collect::<Vec<_>>();
    assert!(accepts(&code, &chain(0)) && accepts(&code, &chain(MAX_ROUNDS)));
    assert!(!accepts(&code, &chain(MAX_ROUNDS + 1)));
}

#[test]
fn slots_share_variables_and_their_number_is_limited() {
    let one_by_one = (0..16).flat_map(|slot| [(STORE, slot), (INDEX_FROM_SLOT, slot), (ADD_INDEX, 0)]);
    let program = translate(&plain(&one_by_one.chain([(RETURN, 1)]).collect::<Vec<_>>())).unwrap();
    assert!(
        program
            .instructions
            .iter()
            .flat_map(|instruction| instruction.variables())
            .all(|variable| variable.0 < 3)
    );

    let at_once = |slots: u32, last: u16| {
        let sums = (0..slots).flat_map(|slot| [(INDEX_FROM_SLOT, slot), (ADD_INDEX, 0)]);
        let code =
            (0..slots).map(|slot| (STORE, slot)).chain(sums).chain([(last, 0), (ADD_INDEX, 0), (RETURN, 1)]);
        translate(&plain(&code.collect::<Vec<_>>()))
    };
    assert!(at_once(8, SET_INDEX).is_ok() && at_once(7, INDEX_FROM_LENGTH).is_ok());
    assert!(at_once(9, SET_INDEX).unwrap_err().contains("less deeply"));
    assert!(at_once(8, INDEX_FROM_LENGTH).is_err());
}

#[test]
fn malformed_and_oversized_programs_are_rejected() {
    let oversized = [vec![(LOAD_BYTE, 0); 3000], vec![(RETURN, 1)]].concat();
    for (code, problem) in [
        (&[][..], "empty"),
        (&[(LOAD_BYTE, 0)], "instruction 0"),
        (&[(STORE, 16), (RETURN, 1)], "instruction 0"),
        (&[(OR, 0), (JUMP, -2_i32 as u32), (JUMP, -2_i32 as u32)], "overlap"),
        (&oversized, "limit is 32000"),
    ] {
        assert!(translate(&plain(code)).unwrap_err().contains(problem), "{problem}");
    }
}

fn instruction() -> impl Strategy<Value = ClassicInstruction> {
    let code = (0..0xc0_u16)
        .prop_filter("a known opcode", |code| decode::decode(&plain(&[(*code, 0), (RETURN, 0)])).is_ok());
    let constant =
        prop_oneof![8 => 0..3_u32, 1 => (-4..0_i32).prop_map(i32::cast_unsigned), 1 => any::<u32>()];
    (code, 0..3_u8, 0..3_u8, constant)
        .prop_map(|(code, yes, no, constant)| ClassicInstruction(code, yes, no, constant))
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: RngSeed::Fixed(1), cases: 2048, max_local_rejects: u32::MAX, ..ProptestConfig::default()
    })]

    #[test]
    fn every_translation_is_valid(body in prop::collection::vec(instruction(), 0..20)) {
        if let Ok(program) = translate(&[body, plain(&[(RETURN, 0), (RETURN, 1), (RETURN_ACCUMULATOR, 0)])].concat()) {
            prop_assert_eq!(program.validate(), Ok(()));
        }
    }
}
