#!/bin/sh
# Runs after removal. Keeps configuration and data, because keys cannot be recreated.
set -e
case $1 in remove | 0) ;; *) exit 0 ;; esac
if [ -d /run/systemd/system ]; then
	systemctl daemon-reload || true
fi
for dir in /etc/ringmod /var/lib/ringmod; do
	[ ! -d "$dir" ] || echo "ringmod: kept $dir; to remove it, run: rm -r $dir"
done
if id -u ringmod >/dev/null 2>&1; then
	echo "ringmod: kept the user ringmod; to remove it, run: userdel ringmod"
fi
