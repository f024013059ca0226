package settings

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"regexp"
	"runtime"
	"slices"
	"strings"

	"github.com/spf13/pflag"
)

// prefix starts the name of the variable of every flag: --http-addr is RINGMOD_HTTP_ADDR.
const prefix = "RINGMOD_"

// defaultPrefix starts the name of a variable that counts where nothing else says anything, the
// configuration file included: for units and images.
const defaultPrefix = prefix + "DEFAULT_"

// Variable returns the name of a flag's environment variable.
func Variable(flag string) string { return variableName(prefix, flag) }

func variableName(varPrefix, flag string) string {
	return varPrefix + strings.ToUpper(strings.ReplaceAll(flag, "-", "_"))
}

// defaultFile returns the configuration file that counts where none is given, "" if it is not there.
func defaultFile(environ []string) string {
	for _, entry := range environ {
		if file, ok := strings.CutPrefix(entry, variableName(defaultPrefix, "config")+"="); ok {
			if _, err := os.Stat(file); !errors.Is(err, fs.ErrNotExist) {
				return file
			}
		}
	}
	return ""
}

// service matches the variables that Kubernetes makes for a Service whose name begins
// with ringmod.
var kubernetesVariable = regexp.MustCompile(`_SERVICE_HOST$|_SERVICE_PORT(_[A-Z0-9_]+)?$|^RINGMOD_(.+_)?PORT(_[0-9]+_(TCP|UDP|SCTP)(_(PROTO|PORT|ADDR))?)?$`)

// fromEnvironment sets flags by the variables of environ that begin with start: prefix or defaultPrefix.
func (o *Origins) fromEnvironment(flags *pflag.FlagSet, others, environ []string, varPrefix string) error {
	variables := make(map[string]*pflag.Flag)
	flags.VisitAll(func(f *pflag.Flag) {
		if f.Name != "help" {
			variables[variableName(varPrefix, f.Name)] = f
		}
	})
	var errs []error
	for _, entry := range slices.Sorted(slices.Values(environ)) {
		name, text, _ := strings.Cut(entry, "=")
		if runtime.GOOS == "windows" { // where case does not count
			name = strings.ToUpper(name)
		}
		f := variables[name]
		switch upper := strings.ToUpper(name); {
		case !strings.HasPrefix(upper, varPrefix), strings.HasPrefix(upper, defaultPrefix) != (varPrefix == defaultPrefix):
		case Clean(text) == "", f != nil && f.Changed:
		case f != nil:
			if err := o.set(f, text, name); err != nil {
				errs = append(errs, fmt.Errorf("environment variable %s: %w", name, err))
			}
		case kubernetesVariable.MatchString(name), hasVariable(others, prefix+name[len(varPrefix):]):
		default:
			errs = append(errs, o.unknown(flags, others, name, varPrefix))
		}
	}
	return errors.Join(errs...)
}

func hasVariable(flags []string, variable string) bool {
	return slices.ContainsFunc(flags, func(flag string) bool { return Variable(flag) == variable })
}

// unknown refuses a variable that is a misspelt one of this command: what it was to close
// or to protect would stay open. Any other is noted.
func (o *Origins) unknown(flags *pflag.FlagSet, others []string, name, varPrefix string) error {
	short := name[len(varPrefix):]
	if flag := Typo(short, Names(flags)); flag != "" {
		return fmt.Errorf("unknown environment variable %s%s", name, DidYouMean(variableName(varPrefix, flag)))
	}
	if flag := Near(short, append(Names(flags), others...)); flag != "" {
		name += DidYouMean(variableName(varPrefix, flag))
	}
	o.Unknown = append(o.Unknown, name)
	return nil
}
