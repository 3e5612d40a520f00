//! Builds and activates each program's balancer image. Neither a backend change nor a new next hop loads a program.

use std::sync::Arc;

use sluice_plan::{Hash, NodePlan};

use super::active_plan::ActivePlan;
use super::loaded_program::{LoadedProgram, Serving};
use crate::balancer::{BalancerMask, BalancerSlots, Image, KernelImage, Site};
use crate::error::{Context, Result};

/// The node's inputs to its images.
pub struct ImageBuilder<'a> {
    pub site: &'a Site,
    pub cookie: u64,
}

/// A program with the image that it gets. The image is in the kernel, where nothing uses it yet.
pub struct StagedImage {
    program: Arc<LoadedProgram>,
    image: Option<Arc<KernelImage>>,
}

impl ImageBuilder<'_> {
    pub fn bytes(&self, plan: &NodePlan, mask: &BalancerMask, slots: &BalancerSlots) -> Vec<u8> {
        Image::build(&plan.balancers, mask, slots, self.site, self.cookie)
    }

    /// Returns each distinct program with its image for this plan.
    pub fn stage<'p>(
        &self,
        programs: impl Iterator<Item = &'p Arc<LoadedProgram>>,
        plan: &NodePlan,
        slots: &BalancerSlots,
    ) -> Result<Vec<StagedImage>> {
        let mut staged: Vec<StagedImage> = Vec::new();
        for program in programs {
            if !staged.iter().any(|earlier| Arc::ptr_eq(&earlier.program, program)) {
                let image = self.image_for(program, plan, slots)?;
                staged.push(StagedImage { program: program.clone(), image });
            }
        }
        Ok(staged)
    }

    /// Replaces the outdated images of the active plan's programs.
    pub fn refresh(&self, programs: &[Arc<LoadedProgram>], active: &ActivePlan) -> Result<()> {
        for program in programs {
            if let Some(Serving { plan, image: Some(old_image) }) = program.serving()
                && plan == active.hash()
            {
                let image = self.image_for(program, active.plan(), &old_image.slots)?;
                program.serve(Serving { plan, image })?;
            }
        }
        Ok(())
    }

    /// Returns the program's present image if that is still right, and otherwise a new one. A program without a balancer gets
    /// `None`.
    fn image_for(
        &self,
        program: &LoadedProgram,
        plan: &NodePlan,
        slots: &BalancerSlots,
    ) -> Result<Option<Arc<KernelImage>>> {
        let has_balancer = |config: &sluice_abi::Config| config.image_mask != 0;
        let Some(params) = program.params.as_ref().filter(|params| has_balancer(&params.config)) else {
            return Ok(None);
        };
        let bytes = self.bytes(plan, &params.spec.balancers, slots);
        if let Some(present) = program.image()
            && present.holds(&bytes)
        {
            return Ok(Some(present));
        }
        let image = KernelImage::new(&bytes, slots.clone(), &params.config)
            .context(|| "writing the load balancer's tables".into())?;
        Ok(Some(Arc::new(image)))
    }
}

/// Activates the staged images of the plan with this hash, and runs `then`. After an error, each program has its previous image again.
pub fn with_images<T>(images: &[StagedImage], plan: Hash, then: impl FnOnce() -> Result<T>) -> Result<T> {
    let previous: Vec<_> =
        images.iter().filter_map(|staged| Some((&staged.program, staged.program.serving()?))).collect();
    let result = activate(images, plan).and_then(|()| then());
    if result.is_err() {
        for (program, serving) in previous {
            if let Err(error) = program.serve(serving) {
                tracing::error!(%error, "cannot restore the previous load balancer tables");
            }
        }
    }
    result
}

fn activate(images: &[StagedImage], plan: Hash) -> Result<()> {
    for StagedImage { program, image } in images {
        program.serve(Serving { plan, image: image.clone() })?;
    }
    Ok(())
}
