"""The crate's features, as docs/languages/rust.md describes them."""

import pytest
from private_server import ROOT
from programs import build

PROVIDERS = {"aws_lc_rs", "ring"}


def providers_of(options: str) -> set[str]:
    """The providers of rustls that a package turns on. With two, a program's own rustls panics."""
    command = ["cargo", "tree", "--locked", "--edges=normal", "--prefix=none", "--format={p},{f}"]
    lines = build([*command, *options.split()], ROOT).splitlines()
    rustls = next(line for line in lines if line.startswith("rustls v"))
    return PROVIDERS.intersection(rustls.removesuffix(" (*)").split(","))


def test_the_crate_has_only_the_default_provider_of_rustls() -> None:
    assert providers_of("--package=fencelock --features=metrics,redis") == {"aws_lc_rs"}


def test_the_feature_ring_brings_no_other_provider() -> None:
    features = "embedded,kubernetes,metrics,postgres,redis,ring"
    options = f"--package=fencelock --no-default-features --features={features}"
    assert providers_of(options) == {"ring"}


@pytest.mark.parametrize("package", ["c", "cli", "node", "python", "uniffi"])
def test_the_other_packages_have_only_ring(package: str) -> None:
    assert providers_of(f"--package=fencelock-{package}") == {"ring"}
