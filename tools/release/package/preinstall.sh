#!/bin/sh
# Runs before installation or upgrade. Removes an unmodified configuration file, so that postinstall
# replaces it with one that lists the new settings.
set -e
config=/etc/ringmod/config.yaml
if [ -e $config ] && [ "$(cat $config)" = "$(cat /usr/share/ringmod/config.yaml 2>/dev/null)" ]; then # cmp may not be installed
	rm $config
fi
