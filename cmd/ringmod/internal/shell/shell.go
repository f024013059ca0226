// Package shell formats commands for users to run: PowerShell on Windows, and sh elsewhere.
package shell

import (
	"runtime"
	"strings"
)

// Shell is one of the two.
type Shell struct{ PowerShell bool }

// Here returns the shell of this system.
func Default() Shell { return Shell{PowerShell: runtime.GOOS == "windows"} }

// pick returns what is right for the shell.
func (s Shell) pick(sh, powerShell string) string {
	if s.PowerShell {
		return powerShell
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
	if !s.PowerShell {
		return "export " + s.quoteAll(settings)
	}
	var all []string
	for _, setting := range settings {
		name, value, _ := strings.Cut(setting, "=")
		all = append(all, "$env:"+name+" = '"+value+"'")
	}
	return strings.Join(all, "; ")
}

// GoEnv has the go command keep settings, each NAME=VALUE.
func (s Shell) GoEnv(settings ...string) string { return "go env -w " + s.quoteAll(settings) }

func (s Shell) quoteAll(all []string) string {
	quoted := make([]string, len(all))
	for i, word := range all {
		quoted[i] = s.quote(word)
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
func (s Shell) ReplaceMachine(file, oldName, newName string) string {
	return s.pick("sed -i.bak 's/machine "+oldName+"\\b/machine "+newName+"/' "+file,
		"Copy-Item '"+file+"' '"+file+".bak'; (Get-Content '"+file+".bak') -replace 'machine "+oldName+"\\b', 'machine "+newName+"' | Set-Content '"+file+"'")
}

// Trust has the go command trust the authority in ca.pem.
func (s Shell) TrustCA() string {
	return s.pick("export SSL_CERT_FILE=ca.pem", `Import-Certificate ca.pem -CertStoreLocation Cert:\CurrentUser\Root`)
}

// Clock shows the time.
func (s Shell) ShowClock() string { return s.pick("date", "Get-Date") }

// SetClock has the clock follow the time of others.
func (s Shell) SyncClock() string { return s.pick("sudo timedatectl set-ntp true", "w32tm /resync") }
