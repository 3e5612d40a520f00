//! Builds a program with symbolic jump targets.

use crate::match_program::{Instruction, Operand, Operation, Program, Relation, Var};

/// Cases that [`Builder::switch`] compares one by one.
const LINEAR_CASES: usize = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Label(u32);

#[derive(Default)]
pub struct Builder {
    /// The target of each jump is still the number of a label.
    instructions: Vec<Instruction>,
    labels: Vec<Option<usize>>,
}

impl Builder {
    pub fn label(&mut self) -> Label {
        self.labels.push(None);
        Label(self.labels.len() as u32 - 1)
    }

    /// Makes the label refer to the next instruction.
    pub fn bind(&mut self, label: Label) {
        self.labels[label.0 as usize] = Some(self.instructions.len());
    }

    pub fn load(&mut self, to: Var, bytes: u8, base: Option<Var>, offset: u32) {
        self.instructions.push(Instruction::Load { to, bytes, base, offset });
    }

    pub fn set(&mut self, to: Var, value: impl Into<Operand>) {
        self.compute(to, Operation::Move, value);
    }

    pub fn compute(&mut self, to: Var, operation: Operation, operand: impl Into<Operand>) {
        self.instructions.push(Instruction::Compute { operation, is_32: false, to, operand: operand.into() });
    }

    pub fn compute32(&mut self, to: Var, operation: Operation, operand: impl Into<Operand>) {
        self.instructions.push(Instruction::Compute { operation, is_32: true, to, operand: operand.into() });
    }

    /// Sets `to` to a 0 that the kernel's verifier does not know. `unknown` is another variable of which it knows nothing.
    pub fn opaque_zero(&mut self, to: Var, unknown: Var) {
        self.set(to, unknown);
        self.compute(to, Operation::Xor, unknown);
    }

    pub fn jump(&mut self, target: Label) {
        self.instructions.push(Instruction::Jump { target: target.0 });
    }

    pub fn jump_if(&mut self, left: Var, relation: Relation, right: impl Into<Operand>, target: Label) {
        self.instructions.push(Instruction::JumpIf { left, relation, right: right.into(), target: target.0 });
    }

    /// Jumps to the label of the case that equals `value`, by a binary search. The cases are sorted and distinct.
    pub fn switch(&mut self, value: Var, cases: &[(u64, Label)], default: Label) {
        if cases.len() <= LINEAR_CASES {
            for &(case, label) in cases {
                self.jump_if(value, Relation::Equal, case, label);
            }
            self.jump(default);
            return;
        }
        let (lower, upper) = cases.split_at(cases.len() / 2);
        let (least_upper_case, _) = upper[0];
        let in_upper = self.label();
        self.jump_if(value, Relation::AtLeast, least_upper_case, in_upper);
        self.switch(value, lower, default);
        self.bind(in_upper);
        self.switch(value, upper, default);
    }

    pub fn exit(&mut self, result: impl Into<Operand>) {
        self.instructions.push(Instruction::Return(result.into()));
    }

    /// Resolves the labels, and removes unreachable instructions and jumps to the next instruction.
    ///
    /// # Panics
    /// If a jump's label is not bound to a later instruction, or the last instruction falls through.
    pub fn finish(self) -> Program {
        let Builder { instructions, labels } = self;
        let position = |label: usize| labels[label].expect("every label is bound");
        // An instruction is kept if an earlier one reaches it, unless it only jumps to the next instruction.
        let mut is_kept = vec![false; instructions.len()];
        is_kept[0] = true;
        for (at, instruction) in instructions.iter().enumerate() {
            if !is_kept[at] {
                continue;
            }
            let target = instruction.target().map(position);
            assert!(target.is_none_or(|target| target > at), "every jump goes forward");
            if let Some(target) = target {
                is_kept[target] = true;
            }
            if instruction.falls_through() {
                is_kept[at + 1] = true;
            }
            let jumps_to_next = target == Some(at + 1);
            is_kept[at] = !jumps_to_next;
        }

        // The new position of a removed instruction is that of the next one that is kept.
        let mut kept = Vec::new();
        let mut new_positions = Vec::with_capacity(instructions.len());
        for (instruction, is_kept) in instructions.into_iter().zip(is_kept) {
            new_positions.push(kept.len() as u32);
            if is_kept {
                kept.push(instruction);
            }
        }

        for instruction in &mut kept {
            if let Instruction::JumpIf { target, .. } | Instruction::Jump { target } = instruction {
                *target = new_positions[position(*target as usize)];
            }
        }
        Program { instructions: kept }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::match_program::Layers;

    #[test]
    fn a_switch_finds_each_case_and_dead_code_is_removed() {
        let mut code = Builder::default();
        let (cases, default): (Vec<_>, _) =
            ((0..50).map(|case| (3 * case, code.label())).collect(), code.label());
        code.load(Var(0), 1, None, 0);
        code.switch(Var(0), &cases, default);
        code.exit(777);
        for (case, label) in cases {
            code.bind(label);
            code.exit(case + 1);
        }
        code.bind(default);
        code.exit(0);
        let program = code.finish();
        assert_eq!(program.validate(), Ok(()));
        assert!(!program.instructions.contains(&Instruction::Return(777.into())));
        for byte in 0..=u8::MAX {
            let expected = if byte % 3 == 0 && byte < 150 { u64::from(byte) + 1 } else { 0 };
            assert_eq!(program.run(&[byte], Layers::default()), expected);
        }
    }
}
