#!/bin/sh
# Runs after installation or upgrade. Restarts running units, but starts no others.
set -e
id -u ringmod >/dev/null 2>&1 ||
	useradd --system --user-group --home-dir /var/lib/ringmod --no-create-home --shell /usr/sbin/nologin ringmod
if ! id -u ringmod-gateway >/dev/null 2>&1; then
	useradd --system --gid ringmod --home-dir /var/cache/ringmod-gateway --no-create-home --shell /usr/sbin/nologin ringmod-gateway
	# An existing gateway may need files that only the ringmod user can read.
	if [ -d /var/cache/ringmod-gateway ] || [ -L /etc/systemd/system/multi-user.target.wants/ringmod-gateway.service ]; then
		mkdir -p /etc/systemd/system/ringmod-gateway.service.d
		printf '[Service]\nUser=ringmod\nInaccessiblePaths=\n' >/etc/systemd/system/ringmod-gateway.service.d/00-shared-user.conf
	fi
fi
# The setgid bit lets the ringmod group read keys and tokens that are copied here.
[ -d /etc/ringmod ] || install -d -g ringmod -m 2750 /etc/ringmod
[ -e /etc/ringmod/config.yaml ] || install -g ringmod -m 640 /usr/share/ringmod/config.yaml /etc/ringmod/config.yaml
if [ -d /run/systemd/system ]; then
	systemctl daemon-reload || true # systemd may be unreachable in a chroot
	systemctl try-restart ringmod.service ringmod-node.service ringmod-gateway.service || true
fi
