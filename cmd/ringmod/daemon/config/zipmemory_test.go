package config

import "testing"

func TestZipBudgetStaysWithinTheAvailableMemory(t *testing.T) {
	t.Parallel()
	const mib = 1 << 20
	for _, test := range []struct {
		setting     string
		total, want int64
		capped      bool
	}{
		{"", 256 * mib, 32 * mib, false},
		{"", 64 << 30, 1 << 30, false},
		{"", 0, 0, false},
		{"off", 64 << 30, 0, false},
		{"4GiB", 64 << 30, 4 << 30, false},
		{"25%", 256 * mib, 64 * mib, false},
		{"1GiB", 256 * mib, 128 * mib, true},
	} {
		if got, capped, err := zipBudget(test.setting, test.total); got != test.want || capped != test.capped || err != nil {
			t.Errorf("%+v: got %d, %t, %v", test, got, capped, err)
		}
	}
	if _, _, err := zipBudget("1G", 1<<40); err == nil {
		t.Error("an ambiguous size was accepted")
	}
}
