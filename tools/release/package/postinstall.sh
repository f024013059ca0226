#!/bin/sh
# Runs after installation or upgrade. Restarts running units, but starts no others.
set -e
id -u ringmod >/dev/null 2>&1 ||
	useradd --system --user-group --home-dir /var/lib/ringmod --no-create-home --shell /usr/sbin/nologin ringmod
# The setgid bit lets the ringmod group read keys and tokens that are copied here.
[ -d /etc/ringmod ] || install -d -g ringmod -m 2750 /etc/ringmod
[ -e /etc/ringmod/config.yaml ] || install -g ringmod -m 640 /usr/share/ringmod/config.yaml /etc/ringmod/config.yaml
if [ -d /run/systemd/system ]; then
	systemctl daemon-reload || true # systemd may be unreachable in a chroot
	systemctl try-restart ringmod.service ringmod-node.service ringmod-gateway.service || true
fi
