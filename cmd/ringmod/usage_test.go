package main

import (
	"strings"
	"testing"
)

func TestUsageErrorsNameTheMistakeAndSuggestFixes(t *testing.T) {
	t.Parallel()
	for args, want := range map[string]string{
		"sreve":                    `unknown command "sreve": did you mean ringmod serve?`,
		"Status":                   `unknown command "Status": did you mean ringmod status?`,
		"start":                    `unknown command "start": did you mean ringmod serve?`,
		"help sreve":               `unknown command "sreve": did you mean ringmod serve?`,
		"frobnicate":               `unknown command "frobnicate"; see 'ringmod --help'`,
		"serve --htp-addr x":       "unknown flag --htp-addr: did you mean --http-addr?",
		"serve --http_addr=x":      "unknown flag --http_addr: did you mean --http-addr?",
		"serve --http x":           "unknown flag --http: did you mean --http-addr?",
		"serve -http-addr x":       "flags start with two dashes: did you mean --http-addr?",
		"node -region eu":          "flags start with two dashes: did you mean --region?",
		"dev --node 3":             "unknown flag --node: did you mean --nodes?",
		"gateway --data-dir x":     "'ringmod gateway' has no flag --data-dir: it belongs to 'ringmod node' and 'ringmod serve'",
		"gateway --data-dri x":     "unknown flag --data-dri: did you mean --data-dir? It belongs to 'ringmod node' and 'ringmod serve'",
		"node --addr x":            "'ringmod node' has no flag --addr: it belongs to 'ringmod audit', 'ringmod backup', 'ringmod drain' and others",
		"--data-dir x":             "'ringmod' has no flag --data-dir: it belongs to 'ringmod node' and 'ringmod serve'",
		"serve --version":          "'ringmod serve' has no flag --version: it belongs to 'ringmod'",
		"serve --frobnicate":       "unknown flag --frobnicate; see 'ringmod serve --help'",
		"serve --weight":           "flag needs an argument: --weight; see 'ringmod serve --help'",
		"status n1":                `'ringmod status' takes no arguments, got "n1"`,
		"serve --offline false":    `'ringmod serve' takes no arguments, got "false"; to set a boolean flag, use =, as in --offline=true`,
		"drain n1 --stream-timout": "unknown flag --stream-timout: did you mean --stream-timeout?",
	} {
		exit, stdout, stderr := runCLI(t, strings.Fields(args)...)
		if exit != 2 || stdout != "" || stderr != "ringmod: "+want+"\n" {
			t.Errorf("ringmod %s: exit status %d, %q, %q, want 2 and %q", args, exit, stdout, stderr, want)
		}
	}
}

func TestVersionFlagAndCommandPrintTheSameText(t *testing.T) {
	t.Parallel()
	_, byCommand, _ := runCLI(t, "version")
	exit, byFlag, _ := runCLI(t, "--version")
	if exit != 0 || byFlag != byCommand || !strings.HasPrefix(byFlag, "ringmod ") {
		t.Errorf("--version: exit status %d, %q, want %q", exit, byFlag, byCommand)
	}
}
