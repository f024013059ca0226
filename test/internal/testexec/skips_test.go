package main

import (
	"strings"
	"testing"
)

func FuzzSkipRulesAreCompleteOrRejected(f *testing.F) {
	f.Add("# reason\nshort  *  run by make test-long\n\nalways node x\n")
	f.Add("short *\n")
	f.Add("sometimes * x\n")
	f.Fuzz(func(t *testing.T, text string) {
		rules, err := parseSkips(text)
		if err != nil && rules != nil {
			t.Errorf("got rules %q with the error %v", rules, err)
		}
		for _, rule := range rules {
			if rule.pkg == "" || strings.TrimSpace(rule.suffix) == "" {
				t.Errorf("the rule %q would allow any skip", rule)
			}
		}
		if rules.allow(&run{short: true, race: true}, &test{}) {
			t.Errorf("%q allows a skip without a reason", text)
		}
	})
}
