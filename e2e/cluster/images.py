#!/usr/bin/env python3
"""images.py BIN-DIR OUT-DIR [STAGE...]

Builds the Dockerfile's stages (all of them unless named) into OUT-DIR/STAGE.tar without a container engine, from the
programs in BIN-DIR. Images are called $REGISTRY/PROGRAM:$TAG (default: localhost, and the workspace's version).

A static program stands alone, as in the Dockerfile. One that is not, such as a debug build that tests need not make
a second time, takes the libraries that its loader names along. Such a test image needs no licence notices.
"""
import json
import os
import re
import shlex
import subprocess
import sys
import tempfile

sys.dont_write_bytecode = True
import mkimage  # noqa: E402

ROOT = os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "..")


def stages(bin_dir: str) -> dict[str, dict]:
    """Returns the image configuration and the files of each stage after `programs`."""
    found: dict[str, dict] = {}
    with open(os.path.join(ROOT, "Dockerfile"), encoding="utf-8") as file:
        lines = file.read().split(" AS programs\n")[1].replace("\\\n", " ").splitlines()
    for line in filter(None, (line.split("#")[0].strip() for line in lines)):
        instruction, rest = line.split(None, 1)
        if instruction == "FROM":
            name = re.fullmatch(r"scratch AS (\w+)", rest).group(1)
            stage = found[name] = {"config": {}, "files": {}}
        elif instruction == "LABEL":
            stage["config"]["Labels"] = dict(pair.split("=", 1) for pair in shlex.split(rest))
        elif instruction == "COPY":
            source, target = rest.replace("--from=programs /programs", bin_dir).split()
            stage["files"][target] = source
        elif instruction == "ENV":
            stage["config"]["Env"] = shlex.split(rest)
        elif instruction == "USER":
            stage["config"]["User"] = rest
        elif instruction == "ENTRYPOINT":
            stage["config"]["Entrypoint"] = json.loads(rest)
        else:
            sys.exit(f"images.py: Dockerfile: {instruction} is not understood; teach it here or leave it out")
    return found


def libraries(program: str) -> list[str]:
    """Every file the loader would map, itself among them; none for a static program."""
    listed = subprocess.run(["ldd", program], capture_output=True, text=True)
    return re.findall(r"(/\S+) \(0x", listed.stdout) if listed.returncode == 0 else []


def library_paths(program: str) -> dict[str, str]:
    """Maps paths in the image to the program's libraries. An image has no ld.so.cache, so they all go beside libc."""
    sources = libraries(program)
    libc = next((source for source in sources if os.path.basename(source).startswith("libc.so")), "")
    paths = {}
    for source in sources:
        name = os.path.basename(source)
        is_loader = name.startswith("ld-")
        paths[source if is_loader else os.path.join(os.path.dirname(libc), name)] = source
    return paths


def machine(program: str) -> str:
    """Returns the architecture in the program's ELF header, as uname names it."""
    with open(program, "rb") as file:
        return {62: "x86_64", 183: "aarch64"}[int.from_bytes(file.read(20)[18:], "little")]


def build(stage: dict, out: str, reference: str) -> None:
    with tempfile.TemporaryDirectory() as scratch:
        files = {}
        program = stage["config"]["Entrypoint"][0]
        for target, source in stage["files"].items():
            if target != program:
                if os.path.exists(source):
                    files[target] = source
                elif not libraries(stage["files"][program]):
                    sys.exit(f"images.py: {source} is missing: run `make static`")
                continue
            if not os.access(source, os.X_OK):
                sys.exit(f"images.py: {source} is not built")
            files[target] = os.path.join(scratch, os.path.basename(target))
            subprocess.run(["strip", "-o", files[target], source], check=True)
            files.update(library_paths(source))
        mkimage.write(out, reference, stage["config"], files, machine(files[program]))
    print(f"{out}  {reference}  {os.path.getsize(out) / 1e6:.1f} MB")


def main() -> None:
    if len(sys.argv) < 3:
        sys.exit(__doc__)
    bin_dir, out_dir, *wanted = sys.argv[1:]
    with open(os.path.join(ROOT, "Cargo.toml"), encoding="utf-8") as file:
        version = re.search(r'^version = "(.*)"', file.read(), re.MULTILINE).group(1)
    registry, tag = os.environ.get("REGISTRY", "localhost"), os.environ.get("TAG", version)
    os.makedirs(out_dir, exist_ok=True)
    known = stages(bin_dir)
    for name in wanted or known:
        program = os.path.basename(known[name]["config"]["Entrypoint"][0])
        build(known[name], os.path.join(out_dir, name + ".tar"), f"{registry}/{program}:{tag}")


if __name__ == "__main__":
    main()
