//! Computes the BPF stack that a linked program needs, by the rules of Linux 6.1.
//!
//! All functions of a call chain share 512 bytes. Linux 6.1 rounds each frame up to 32 bytes, and later kernels round less. A
//! program that loads on a developer's kernel can therefore fail on the oldest supported one.

use std::fmt;

use aya_obj::{Function, Object};

use super::instruction::{Code, FRAME, Instruction};

/// The bytes that a chain may take. It leaves room for a further frame, in case another compiler version needs it.
pub const STACK_BUDGET: u32 = 480;
const FRAME_ALIGNMENT: u32 = 32;

/// Functions that call each other, each with the size of its frame.
#[derive(Clone, Debug, Default)]
pub struct CallChain(Vec<(String, u32)>);

impl CallChain {
    /// Returns the chain of `program` that takes the most stack. `object` supplies the names of the functions.
    pub fn deepest(program: &Function, object: &Object) -> CallChain {
        let code = Code::of(program);
        let functions = &program.func_info.func_info;
        let starts: Vec<usize> =
            functions.iter().map(|function| function.insn_off as usize).chain([code.0.len()]).collect();
        let name = |(number, bytes): (usize, u32)| {
            let name = function_name(object, functions[number].type_id);
            (name.unwrap_or_else(|| format!("function {number}")), bytes)
        };
        let chain = deepest_from(0, &code, &starts, &mut vec![None; functions.len()]);
        CallChain(chain.into_iter().map(name).collect())
    }

    pub fn bytes(&self) -> u32 {
        self.0.iter().map(|(_, bytes)| bytes).sum()
    }
}

impl fmt::Display for CallChain {
    fn fmt(&self, out: &mut fmt::Formatter) -> fmt::Result {
        let frames: Vec<String> = self.0.iter().map(|(name, bytes)| format!("{name} ({bytes})")).collect();
        write!(out, "{} bytes: {}", self.bytes(), frames.join(" > "))
    }
}

fn function_name(object: &Object, type_id: u32) -> Option<String> {
    let has_type = |function: &&Function| {
        function.func_info.func_info.first().is_some_and(|info| info.type_id == type_id)
    };
    object.functions.values().find(has_type).map(|function| function.name.clone())
}

/// The number and the frame of each function in a chain.
type Frames = Vec<(usize, u32)>;

/// Returns the chain from this function that takes the most stack.
///
/// BPF has no recursion, so every chain ends. A function that takes the address of a callback counts as calling it.
fn deepest_from(function: usize, code: &Code, starts: &[usize], cache: &mut [Option<Frames>]) -> Frames {
    if let Some(chain) = &cache[function] {
        return chain.clone();
    }
    let positions = starts[function]..starts[function + 1];
    let targets = positions
        .clone()
        .filter(|position| code.targets_function(*position))
        .filter_map(|position| code.target(position));
    let callees = targets.filter_map(|target| starts.binary_search(&target).ok());
    let chains = callees.map(|callee| deepest_from(callee, code, starts, cache));
    let mut chain =
        chains.max_by_key(|chain| chain.iter().map(|(_, bytes)| bytes).sum::<u32>()).unwrap_or_default();
    let frame = frame_size(&code.0[positions]).max(1).next_multiple_of(FRAME_ALIGNMENT);
    chain.insert(0, (function, frame));
    cache[function] = Some(chain.clone());
    chain
}

/// Returns the bytes below the frame pointer that a function accesses or takes the address of.
pub fn frame_size(function: &[Instruction]) -> u32 {
    let accessed = function
        .iter()
        .filter(|instruction| instruction.touches_frame())
        .map(|instruction| i32::from(instruction.off));
    // The compiler and the generators add the offset in the instruction after the copy.
    let is_address = |pair: &&[Instruction]| {
        pair[0].copies(FRAME) && pair[1].adds_constant() && pair[1].dst == pair[0].dst
    };
    let addressed = function.windows(2).filter(is_address).map(|pair| pair[1].imm);
    accessed.chain(addressed).fold(0, i32::min).unsigned_abs()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load::assembler::{Assembler, Operand::Constant};

    #[test]
    fn each_frame_of_the_deepest_chain_is_rounded_up() {
        let (mut code, mut starts) = (Assembler::default(), vec![0]);
        let [wide, narrow, leaf] = std::array::from_fn(|_| code.label());
        code.store(8, FRAME, -40, Constant(0));
        code.call(wide);
        code.call(narrow);
        code.exit(Constant(0));
        for (function, bytes, callee) in [(wide, 64, None), (narrow, 33, Some(leaf)), (leaf, 0, None)] {
            starts.push(code.position());
            code.begin_function(function);
            code.address(1, FRAME, -bytes);
            callee.into_iter().for_each(|callee| code.call(callee));
            code.exit(Constant(0));
        }
        starts.push(code.position());
        let code = Code(code.finish().expect("all labels are bound"));
        assert_eq!(deepest_from(0, &code, &starts, &mut vec![None; 4]), [(0, 64), (2, 64), (3, 32)]);
    }
}
