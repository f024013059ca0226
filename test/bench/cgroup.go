package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
)

// confine creates a control group with a memory limit below parent. It returns the group's
// directory and a script in dir that runs program in the group. The caller must remove the
// directory after the program has exited.
func confine(parent, dir, program string, limit int64) (group, script string, err error) {
	if group, err = os.MkdirTemp(parent, "ringmod-bench-"); err != nil {
		return "", "", fmt.Errorf("-cgroup: %w", err)
	}
	limitFile := filepath.Join(group, "memory.max")
	if _, err := os.Stat(limitFile); err != nil {
		limitFile = filepath.Join(group, "memory.limit_in_bytes") // version 1
	}
	// The script finds the other files by its own name, so that no path needs quoting.
	script = filepath.Join(dir, filepath.Base(group))
	if program, err = filepath.Abs(program); err == nil {
		err = errors.Join(
			os.WriteFile(limitFile, []byte(strconv.FormatInt(limit, 10)), 0o600),
			os.Symlink(group, script+".cgroup"),
			os.Symlink(program, script+".program"),
			os.WriteFile(script, []byte("#!/bin/sh\n"+`echo $$ >"$0.cgroup/cgroup.procs" && exec "$0.program" "$@"`+"\n"), 0o700))
	}
	if err != nil {
		return "", "", errors.Join(fmt.Errorf("-cgroup: %w", err), os.Remove(group))
	}
	return group, script, nil
}
