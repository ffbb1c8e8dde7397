#!/bin/sh
exec qemu-aarch64 "$0.arm64" "$@"
