#!/bin/sh
# Runs before removal. Does nothing on an upgrade, when $1 is "upgrade" (Debian) or 1 (Red Hat).
set -e
case $1 in remove | 0) ;; *) exit 0 ;; esac
if [ -d /run/systemd/system ]; then
	systemctl disable --now ringmod.service ringmod-node.service ringmod-gateway.service || true
fi
