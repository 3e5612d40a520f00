//! Writes the instructions for each step. Every variable holds a number below 2³².

use sluice_plan::match_program::{Builder, Label, MAX_LOAD_END, Operand, Operation, Program, Relation, Var};

use super::decode::{Step, Value};
use super::variables::{ACCUMULATOR, INDEX, Variables};

struct Emitter<'a> {
    code: Builder,
    variables: &'a Variables,
    /// One for each step.
    labels: Vec<Label>,
    no_match: Label,
}

pub fn emit(steps: &[Step], variables: &Variables) -> Program {
    let mut code = Builder::default();
    variables.unwritten().for_each(|variable| code.set(variable, 0));
    let labels = steps.iter().map(|_| code.label()).collect();
    let no_match = code.label();
    let mut emitter = Emitter { code, variables, labels, no_match };
    steps.iter().enumerate().for_each(|(position, step)| emitter.step(position, *step));
    emitter.code.bind(no_match);
    emitter.code.exit(0);
    emitter.code.finish()
}

impl Emitter<'_> {
    fn step(&mut self, position: usize, step: Step) {
        let variables = self.variables;
        let operand = |value| match value {
            Value::Cell(cell) => {
                Operand::Var(variables.before(position, cell).expect("a cell that is read is needed"))
            }
            Value::Constant(constant) => Operand::Constant(constant.into()),
        };
        self.code.bind(self.labels[position]);
        match step {
            Step::Copy { to, from } => {
                // A copy that no later step reads is left out.
                if let Some(to) = variables.before(position + 1, to) {
                    self.code.compute32(to, Operation::Move, operand(from));
                }
            }
            Step::Load { bytes, is_indexed, offset } => {
                self.load(ACCUMULATOR, bytes, is_indexed.then_some(INDEX), offset)
            }
            Step::LoadHeaderLength { offset } => {
                self.load(INDEX, 1, None, offset);
                // The low four bits count words of four bytes.
                self.code.compute32(INDEX, Operation::And, 0xf);
                self.code.compute32(INDEX, Operation::ShiftLeft, 2);
            }
            Step::Compute(operation, right) => self.compute(operation, operand(right)),
            Step::Branch { relation, right, if_true, if_false } => match opposite(relation) {
                // If the true case is the next step, the opposite test saves a jump.
                Some(opposite) if if_true == position + 1 => {
                    self.code.jump_if(ACCUMULATOR, opposite, operand(right), self.labels[if_false]);
                }
                _ => {
                    self.code.jump_if(ACCUMULATOR, relation, operand(right), self.labels[if_true]);
                    self.code.jump(self.labels[if_false]);
                }
            },
            Step::Jump(target) => self.code.jump(self.labels[target]),
            Step::Return(Value::Constant(result)) => self.code.exit(u64::from(result != 0)),
            Step::Return(Value::Cell(_)) => {
                self.code.jump_if(ACCUMULATOR, Relation::Equal, 0, self.no_match);
                self.code.exit(1);
            }
        }
    }

    fn load(&mut self, to: Var, bytes: u8, base: Option<Var>, offset: u32) {
        if u64::from(offset) + u64::from(bytes) > MAX_LOAD_END {
            self.code.exit(0);
        } else {
            self.code.load(to, bytes, base, offset);
        }
    }

    /// Unlike eBPF, libpcap rejects the frame on a division by 0, and a shift by 32 or more gives 0.
    fn compute(&mut self, operation: Operation, right: Operand) {
        use Operation::{Divide, Remainder, ShiftLeft, ShiftRight};
        match (operation, right) {
            (Divide | Remainder, Operand::Constant(0)) => return self.code.exit(0),
            (Divide | Remainder, Operand::Var(divisor)) => {
                self.code.jump_if(divisor, Relation::Equal, 0, self.no_match)
            }
            (ShiftLeft | ShiftRight, Operand::Constant(32..)) => return self.code.set(ACCUMULATOR, 0),
            (ShiftLeft | ShiftRight, Operand::Var(count)) => {
                let shift = self.code.label();
                self.code.jump_if(count, Relation::Below, 32, shift);
                self.code.set(ACCUMULATOR, 0);
                self.code.bind(shift);
            }
            _ => {}
        }
        self.code.compute32(ACCUMULATOR, operation, right);
    }
}

fn opposite(relation: Relation) -> Option<Relation> {
    match relation {
        Relation::Equal => Some(Relation::NotEqual),
        Relation::Above => Some(Relation::AtMost),
        Relation::AtLeast => Some(Relation::Below),
        _ => None,
    }
}
