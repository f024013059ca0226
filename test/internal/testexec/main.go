// Command testexec runs a test binary for go test -exec, on behalf of the script .ci/again.
//
// It fails the package if a test is skipped for a reason that the list of skips does not allow. If every failure is
// a timeout, it runs the failed tests once more with the same binary, flags and shuffle seed.
//
// Usage:
//
//	testexec -test2json PROGRAM -skips FILE -report FILE [-times FILE] [-retry=false] BINARY [ARG...]
package main

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
)

type config struct {
	test2json string
	skips     string
	report    string
	times     string
	retry     bool
}

func main() {
	var cfg config
	flag.StringVar(&cfg.test2json, "test2json", "", "path of the test2json tool")
	flag.StringVar(&cfg.skips, "skips", "", "list of allowed skips")
	flag.StringVar(&cfg.report, "report", "", "file to which retries and failures are appended, to be printed after the output of go test")
	flag.StringVar(&cfg.times, "times", "", "file to which the result and duration of each test are appended")
	flag.BoolVar(&cfg.retry, "retry", true, "retry tests that only timed out")
	goflags := flag.String("goflags", "", "GOFLAGS for the test, without -exec")
	flag.Parse()
	err := os.Setenv("GOFLAGS", *goflags)
	if err == nil {
		err = cfg.execute(flag.Args())
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "==>", err)
		os.Exit(1)
	}
}

func (cfg config) execute(command []string) error {
	if len(command) == 0 {
		return errors.New("no test binary is given")
	}
	if filepath.Ext(command[0]) != ".test" { // -exec also applies to go run
		return syscall.Exec(command[0], command, os.Environ())
	}
	first, err := cfg.runChecked(command)
	if err != nil || first.exit == nil {
		return err
	}
	names := first.timedOut()
	if !cfg.retry || len(names) == 0 {
		return cfg.reportFailure(first)
	}
	fmt.Println("==> retrying after a timeout:", strings.Join(names, " "))
	command = append(slices.Clone(command), "-test.run=^("+strings.Join(names, "|")+")$")
	report := first.failures()
	if seed := first.shuffleSeed(); seed != "" {
		command, report = append(command, "-test.shuffle="+seed), "-test.shuffle "+seed+"\n"+report
	}
	second, err := cfg.runChecked(command)
	if err != nil {
		return err
	}
	if second.exit != nil {
		return cfg.reportFailure(second)
	}
	return appendFile(cfg.report, fmt.Sprintf("%s==> FLAKY: %s in %s timed out as shown above and passed on the retry\n",
		report, strings.Join(names, " "), first.pkg))
}

// reportFailure adds the messages of a failed run to the report, and returns its exit status. In the package's own
// output, they can be followed by hundreds of lines from the logs of processes.
func (cfg config) reportFailure(r *run) error {
	return errors.Join(r.exit, appendFile(cfg.report, r.failureSummary()))
}

// runChecked runs a test binary and records its times. A skip that is not allowed is an error; a failed test is not.
func (cfg config) runChecked(command []string) (*run, error) {
	allowed, err := readSkips(cfg.skips)
	if err != nil {
		return nil, err
	}
	r, err := runTests(cfg.test2json, command)
	if err != nil {
		return nil, err
	}
	if cfg.times != "" {
		err = appendFile(cfg.times, r.times())
	}
	for _, t := range r.tests {
		if t.result == "skip" && !allowed.allow(r, t) {
			err = errors.Join(err, fmt.Errorf("%s was skipped for a reason that %s does not allow; fix the cause or list it there:\n%s", t.name, cfg.skips, t.lastMessage()))
		}
	}
	return r, err
}

func appendFile(name, text string) error {
	f, err := os.OpenFile(name, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o644)
	if err != nil {
		return err
	}
	_, err = f.WriteString(text)
	return errors.Join(err, f.Close())
}
