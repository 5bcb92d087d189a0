# The translator of the WebAssembly module. It has its own file, which the module's checksum covers. Sourced by tool.sh.
# shellcheck shell=bash

tool wasm2go from_go github.com/ncruces/wasm2go@v0.5.0
