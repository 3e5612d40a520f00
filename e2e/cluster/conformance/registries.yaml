# The suite's pods use the image that build.sh makes, under a name that no registry serves.
promoterE2eRegistry: localhost
