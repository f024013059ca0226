package harness

import (
	"fmt"
	"slices"
	"syscall"

	"github.com/prometheus/procfs"
)

// children are the commands that a ringmod process has started. Each leads a process group, and survives if ringmod
// is killed.
type children []procfs.ProcStat

func childrenOf(pid int) children {
	return slices.DeleteFunc(liveProcesses(), func(p procfs.ProcStat) bool { return p.PPID != pid })
}

// kill sends SIGKILL to the members of the children's process groups. It returns an error unless none was left.
func (c children) kill() (err error) {
	for _, child := range c {
		live := liveProcesses()
		reusesPID := func(p procfs.ProcStat) bool { return p.PID == child.PID && p.Starttime != child.Starttime }
		if slices.ContainsFunc(live, reusesPID) {
			continue
		}
		for _, p := range live {
			if p.PID == child.PID || p.PGRP == child.PID {
				_ = syscall.Kill(p.PID, syscall.SIGKILL) // it may have exited
				err = fmt.Errorf("%s (pid %d) is still running", p.Comm, p.PID)
			}
		}
	}
	return err
}

func liveProcesses() []procfs.ProcStat {
	var live []procfs.ProcStat
	all, _ := procfs.AllProcs() // without /proc, children are left to exit on their own
	for _, p := range all {
		if stat, err := p.Stat(); err == nil && stat.State != "Z" {
			live = append(live, stat)
		}
	}
	return live
}
