package goauth

import (
	"io"
	"slices"
	"strings"

	"github.com/ringmod/ringmod/internal/config/authcmd"
	"github.com/ringmod/ringmod/internal/config/netrc"
	"github.com/ringmod/ringmod/internal/config/textfile"
)

// netrcOnceFlag selects a substitute for "netrc" in GOAUTH. After each 4xx response, the go command applies
// netrc again before it runs the commands that take precedence, and concurrent requests use those entries meanwhile.
const netrcOnceFlag = "--netrc-once"

func readNetrc(file string) netrc.Machines {
	data, _ := textfile.Netrc.ReadFile(file) // the go command also ignores an unreadable file
	return netrc.ParseWithPaths(data)
}

// netrcEntry returns the entry that the go command would use for a URL.
func netrcEntry(file, address string) (best netrc.Machine, ok bool) {
	_, address, _ = strings.Cut(address, "://")
	for _, m := range readNetrc(file) {
		if isBelow(address, m.Name) && len(m.Name) > len(best.Name) {
			best, ok = m, true
		}
	}
	return best, ok
}

func printNetrc(out io.Writer, file string) error {
	for _, m := range slices.Backward(readNetrc(file)) { // the first entry for a host wins
		if address := "https://" + m.Name; isWord(m.Name) && isPlainURL(address+"/x") {
			if err := printEntry(out, address, m); err != nil {
				return err
			}
		}
	}
	return nil
}

func printEntry(out io.Writer, address string, m netrc.Machine) error {
	_, err := io.WriteString(out, address+"\n\nAuthorization: "+authcmd.Basic(m.Login, m.Password).Get("Authorization")+"\n\n")
	return err
}

// NetrcDisplaces reports whether, with this value of GOAUTH, an entry of the netrc file competes with 'ringmod auth' for gateway.
func NetrcDisplaces(goauth, file, gateway string) bool {
	commands := strings.Split(goauth, ";")
	_, hasEntry := netrcEntry(file, gateway)
	hasHelper := slices.ContainsFunc(commands, func(c string) bool { return helperGateway(c) == gateway })
	return hasEntry && hasHelper && slices.ContainsFunc(commands, func(c string) bool { return strings.TrimSpace(c) == "netrc" })
}
