package main

import (
	"strings"

	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/ring"
)

type fetchFlag struct{ *ring.FetchMode }

func (f fetchFlag) Set(s string) error { return f.UnmarshalText([]byte(s)) }
func (fetchFlag) Type() string         { return "string" }

// fetchListFlag is the --fetch flag of 'ringmod dev': one mode per region, or one for all.
type fetchListFlag []ring.FetchMode

func (f *fetchListFlag) Set(s string) error {
	names := strings.Split(s, ",")
	*f = make(fetchListFlag, len(names))
	for i, name := range names {
		if err := (*f)[i].UnmarshalText([]byte(name)); err != nil {
			return err
		}
	}
	return nil
}

func (f *fetchListFlag) String() string {
	return strings.Join(sliceutil.Map(*f, ring.FetchMode.String), ",")
}

func (*fetchListFlag) Type() string { return "string" }
