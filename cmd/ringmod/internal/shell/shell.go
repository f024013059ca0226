// Package shell formats commands for users to run: PowerShell on Windows, and sh elsewhere.
package shell

import (
	"runtime"
	"strings"
)

// Shell is one of the two.
type Shell struct{ Power bool }

// Here returns the shell of this system.
func Here() Shell { return Shell{Power: runtime.GOOS == "windows"} }

// pick returns what is right for the shell.
func (s Shell) pick(sh, power string) string {
	if s.Power {
		return power
	}
	return sh
}

// quote returns text as one word.
func (s Shell) quote(text string) string {
	if strings.ContainsAny(text, s.pick(" |*?[&;$", " |*?[&;$,(){}@#")) {
		return "'" + text + "'"
	}
	return text
}

// Export gives variables their values. A setting is NAME=VALUE.
func (s Shell) Export(settings ...string) string {
	if !s.Power {
		return "export " + s.words(settings)
	}
	var all []string
	for _, setting := range settings {
		name, value, _ := strings.Cut(setting, "=")
		all = append(all, "$env:"+name+" = '"+value+"'")
	}
	return strings.Join(all, "; ")
}

// GoEnv has the go command keep settings, each NAME=VALUE.
func (s Shell) GoEnv(settings ...string) string { return "go env -w " + s.words(settings) }

func (s Shell) words(all []string) string {
	quoted := make([]string, len(all))
	for i, each := range all {
		quoted[i] = s.quote(each)
	}
	return strings.Join(quoted, " ")
}

// Unset removes a variable.
func (s Shell) Unset(name string) string {
	return s.pick("unset "+name, "Remove-Item Env:"+name)
}

// Append adds a line to a file that others must not read.
func (s Shell) Append(file, line string) string {
	return s.pick("echo '"+line+"' >> "+file+" && chmod 600 "+file, "Add-Content '"+file+"' '"+line+"'")
}

// Replace puts a word in place of another one behind "machine" in a file, and keeps the old file.
func (s Shell) Replace(file, old, word string) string {
	return s.pick("sed -i.bak 's/machine "+old+"\\b/machine "+word+"/' "+file,
		"Copy-Item '"+file+"' '"+file+".bak'; (Get-Content '"+file+".bak') -replace 'machine "+old+"\\b', 'machine "+word+"' | Set-Content '"+file+"'")
}

// Trust has the go command trust the authority in ca.pem.
func (s Shell) Trust() string {
	return s.pick("export SSL_CERT_FILE=ca.pem", `Import-Certificate ca.pem -CertStoreLocation Cert:\CurrentUser\Root`)
}

// Clock shows the time.
func (s Shell) Clock() string { return s.pick("date", "Get-Date") }

// SetClock has the clock follow the time of others.
func (s Shell) SetClock() string { return s.pick("sudo timedatectl set-ntp true", "w32tm /resync") }
