package textfmt

import "time"

// Duration rounds d to one unit, as in "3 minutes".
func Duration(d time.Duration) string {
	for _, unit := range []struct {
		size time.Duration
		name string
	}{{24 * time.Hour, "day"}, {time.Hour, "hour"}, {time.Minute, "minute"}} {
		if d >= 2*unit.size || d >= unit.size && unit.size > time.Minute {
			n := int((d + unit.size/2) / unit.size)
			return Number(n, unit.name, unit.name+"s")
		}
	}
	return Number(max(1, int(d.Round(time.Second)/time.Second)), "second", "seconds")
}
