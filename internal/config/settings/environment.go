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

// prefix starts the name of each flag's environment variable: --http-addr is RINGMOD_HTTP_ADDR.
const prefix = "RINGMOD_"

// defaultPrefix starts the names of variables that have the lowest precedence, below the
// configuration file. Service units and container images use them to change defaults.
const defaultPrefix = prefix + "DEFAULT_"

// Variable returns the name of a flag's environment variable.
func Variable(flag string) string { return variableName(prefix, flag) }

func variableName(varPrefix, flag string) string {
	return varPrefix + strings.ToUpper(strings.ReplaceAll(flag, "-", "_"))
}

// defaultFile returns the path in RINGMOD_DEFAULT_CONFIG, or "" if there is no such file.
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

// kubernetesVariable matches the variables that Kubernetes injects for a Service named ringmod*.
var kubernetesVariable = regexp.MustCompile(`_SERVICE_HOST$|_SERVICE_PORT(_[A-Z0-9_]+)?$|^RINGMOD_(.+_)?PORT(_[0-9]+_(TCP|UDP|SCTP)(_(PROTO|PORT|ADDR))?)?$`)

// fromEnvironment sets unset flags from the variables that start with varPrefix.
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
		if runtime.GOOS == "windows" { // variable names are case-insensitive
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

// unknown handles an unrecognized variable. A likely typo of one of this command's variables is an
// error, because ignoring it could leave a security setting off. Any other is added to o.Unknown.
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
