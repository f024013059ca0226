package publisher

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/archive"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/modhash"
	"github.com/ringmod/ringmod/internal/target"
)

// partialNode serves the files that have a hash, and fails with err for the others.
type partialNode struct {
	fakeNode

	hashes map[target.Kind]string
	err    error
}

func (n *partialNode) Get(_ context.Context, req cacheapi.Request) (*cacheapi.Object, error) {
	if h1, ok := n.hashes[req.Target.Kind]; ok {
		return &cacheapi.Object{H1: h1, Body: cacheapi.NewBytesBody(nil)}, nil
	}
	return nil, cmp.Or[error](n.err, &cacheapi.Error{Reason: cacheapi.NotFound})
}

// fixedCopies is a cluster that checks the order and the arguments of the calls.
type fixedCopies struct {
	h1, modH1  string
	publishing bool
	err        error
}

func (c *fixedCopies) BeginPublishing(target.Target) func() {
	c.publishing = true
	return func() { c.publishing = false }
}

func (c *fixedCopies) CheckCopies(_ context.Context, _ target.Target, h1, modH1 string) error {
	if !c.publishing || h1 != c.h1 || modH1 != c.modH1 {
		return errors.New("unexpected call")
	}
	return c.err
}

func TestZipIsWrittenOnlyIfNoExistingFileOfTheVersionMayContradictIt(t *testing.T) {
	t.Parallel()
	content, modH1 := sampleZip(t, lib, "ours"), modhash.Mod([]byte("module example.com/lib // ours\n"))
	for name, tt := range map[string]struct {
		served             map[target.Kind]string
		nodeErr, copiesErr error
		damaged            bool
		want               string
	}{
		"same .mod":            {served: map[target.Kind]string{target.Mod: modH1}, want: created.String()},
		"other .mod":           {served: map[target.Kind]string{target.Mod: "h1:other"}, want: "denied"},
		"other zip":            {served: map[target.Kind]string{target.Zip: "h1:other"}, want: conflict.String()},
		"only a .info":         {served: map[target.Kind]string{target.Info: ""}, want: created.String()},
		".info, zip unknown":   {served: map[target.Kind]string{target.Info: ""}, nodeErr: &cacheapi.Error{Reason: cacheapi.Broken}, want: "busy"},
		"other copy on a node": {copiesErr: &cacheapi.Error{Reason: cacheapi.Denied}, want: "denied"},
		"damaged zip":          {damaged: true, want: "denied"},
	} {
		synctest.Test(t, func(t *testing.T) {
			w := newFixture(t)
			if tt.damaged {
				if _, err := w.store.Create(t.Context(), files+"v1.0.0.zip", archive.Bytes([]byte("damaged"))); err != nil {
					t.Fatal(err)
				}
			}
			p, counted := w.publisher()
			p.cfg.Node = &partialNode{fakeNode{fixture: w}, tt.served, tt.nodeErr}
			p.cfg.Copies = &fixedCopies{h1: hash(t, lib, content), modH1: modH1, err: tt.copiesErr}
			resp, err := publish(t.Context(), p, lib, content)
			got, written := resp.GetOutcome().String(), counted.Created()[files+"v1.0.0.zip"] > 0
			if err != nil {
				got = cacheapi.ReasonOf(err).String()
			}
			if got != tt.want || written != (tt.want == created.String()) {
				t.Errorf("%s: got %s (%v), written = %t, want %s", name, got, err, written, tt.want)
			}
		})
	}
}

func TestVersionIsRemovedEvenIfItsPurgeIsLiftedDuringThePublication(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	p, counted := w.publisher()
	p.cfg.Purges = liftedPurges{w.purges, func() time.Time { // it changes when the zip is written
		return time.Unix(int64(counted.Created()[files+"v1.0.0.zip"]), 0)
	}}
	if _, err := publish(t.Context(), p, lib, sampleZip(t, lib, "secret")); cacheapi.ReasonOf(err) != cacheapi.Purged {
		t.Errorf("got %v, want Purged", err)
	}
	if h1, err := p.files.Hash(t.Context(), target.MustParse(files+"v1.0.0.zip")); h1 != "" || err != nil {
		t.Errorf("the archive has %q, %v", h1, err)
	}
}

func TestVersionThatWasPublishedAgainAfterALiftedPurgeIsKept(t *testing.T) {
	t.Parallel()
	w, corrected := newFixture(t), sampleZip(t, lib, "corrected")
	p, _ := w.publisher()
	w.wantPublish(p, lib, corrected, created, corrected)
	for h1, writeStarted := range map[string]bool{"h1:purged": true, hash(t, lib, corrected): false} {
		overtaken := attempt{Publisher: p, version: &version{Version: lib, zip: target.MustParse(files + "v1.0.0.zip"), h1: h1}, writeStarted: writeStarted}
		if err := overtaken.remove(t.Context()); err != nil {
			t.Fatal(err)
		}
		w.wantArchived(map[string][]byte{lib.Version: corrected})
	}
}

func TestPublicationIsNotAcknowledgedWithoutItsModFile(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p, faulty := newFixture(t).publisher()
		faulty.Is(func(_, name string) error {
			if name == files+"v1.0.0.mod" {
				return errors.New("access denied")
			}
			return nil
		})
		if resp, err := publish(t.Context(), p, lib, sampleZip(t, lib, "")); cacheapi.ReasonOf(err) != cacheapi.Busy {
			t.Errorf("got %v, %v, want Busy", resp, err)
		}
	})
}

func TestPublicationIsAcknowledgedOnlyAfterEveryExistingFileIsArchived(t *testing.T) {
	t.Parallel()
	content, modH1 := sampleZip(t, lib, "ours"), modhash.Mod([]byte("module example.com/lib // ours\n"))
	for _, served := range []map[target.Kind]string{{target.Mod: modH1}, {target.Zip: hash(t, lib, content), target.Mod: modH1, target.Info: ""}} {
		for _, failing := range []target.Kind{target.Zip, target.Mod, target.Info, target.List} {
			synctest.Test(t, func(t *testing.T) {
				w, secured := newFixture(t), map[target.Kind]string{}
				p, _ := w.publisher()
				p.cfg.Node = &partialNode{fakeNode{fixture: w}, served, nil}
				p.cfg.Secure = func(_ context.Context, file target.Target, obj *cacheapi.Object) error {
					if file.Kind == failing {
						return errors.New("access denied")
					}
					secured[file.Kind] = obj.H1
					return nil
				}
				resp, err := publish(t.Context(), p, lib, content)
				if _, fails := served[failing]; (err != nil) != fails {
					t.Errorf("with %v, failing %v: got %v", served, failing, err)
				}
				if err == nil && (resp.GetOutcome() == conflict || !maps.Equal(secured, served)) {
					t.Errorf("with %v: got %v after archiving %v", served, resp, secured)
				}
			})
		}
	}
}

// liftedPurges reports a time for the last purge of every version.
type liftedPurges struct {
	Purges

	ordered func() time.Time
}

func (p liftedPurges) Ordered(module.Version) time.Time { return p.ordered() }
