package config

import (
	"os"
	"strings"

	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/sys/sysmem"
)

const maxDefaultZipMemory = 1 << 30

func (o *Options) checkZipMemory() (err error) {
	if o.Gateway {
		o.ZipBytes, o.zipMemoryCapped, err = zipBudget(o.ZipMemory, sysmem.Total(os.DirFS("/")))
	}
	return err
}

// zipBudget converts --zip-memory to bytes, for a process that can use total bytes of memory. The
// kernel cannot reclaim this memory, so the result is at most half of total; capped reports whether
// the setting asked for more.
func zipBudget(setting string, total int64) (bytes int64, capped bool, err error) {
	switch {
	case setting == "":
		return min(total/8, maxDefaultZipMemory), false, nil
	case isOff(setting):
		return 0, false, nil
	}
	limit, err := store.ParseLimit(setting)
	if err != nil {
		return 0, false, settings.Usagef("--zip-memory %q must be a size of at least 1MiB, such as 512MiB or 2GB, a percentage of the memory, or off", setting)
	}
	bytes = limit.Bytes + int64(float64(total)*limit.Percent/100) // one of the two is zero
	return min(bytes, total/2), bytes > total/2, nil
}

func isOff(size string) bool {
	return size == "0" || strings.EqualFold(size, "off") || strings.EqualFold(size, "false")
}
