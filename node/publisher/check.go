package publisher

import (
	"context"
	"errors"
	"fmt"
	"io"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/modpack"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/textfmt"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const maxLine = 400 // maximum bytes of an error message for the client

func malformed(format string, args ...any) error {
	return &cacheapi.Error{Reason: cacheapi.Malformed, Text: textfmt.Line(fmt.Sprintf(format, args...), maxLine)}
}

// Check returns an error if no upload, whatever its content, could be published as m. Errors are
// *cacheapi.Error or the context's error.
func (p *Publisher) Check(ctx context.Context, m module.Version) error {
	if err := p.checkEnabled(ctx); err != nil {
		return err
	}
	if _, err := target.ForVersion(m, target.Zip); err != nil {
		return malformed("%v", err)
	}
	if err := modpack.CheckVersion(m); err != nil {
		return malformed("%v", err)
	}
	return p.cfg.Purges.CheckVersion(m)
}

// version is a validated upload.
type version struct {
	module.Version

	zip     target.Target
	content *io.SectionReader
	release func() // must be called when content is no longer needed
	h1      string
	mod     []byte
	report  ringmodv1.PublishResponse // only the file lists are set
}

// prepare normalizes an uploaded zip and validates it as the go command would.
func (p *Publisher) prepare(ctx context.Context, m module.Version, content io.ReaderAt, size int64) (*version, error) {
	t, err := target.ForVersion(m, target.Zip)
	if err != nil {
		return nil, malformed("%v", err)
	}
	v := &version{Version: m, zip: t}
	if err := v.normalize(ctx, content, size); err != nil {
		return nil, err
	}
	content, _, size = v.content.Outer() // unwrap the file, so that the verifier can read it by name instead of copying it
	if v.h1, err = p.cfg.Verifier.Zip(ctx, m, content, size, cacheapi.Options{}); cacheapi.ReasonOf(err) == cacheapi.Broken {
		err = malformed("%v", err)
	}
	if err == nil {
		if v.mod, err = modpack.GoMod(m, content, size); err != nil {
			err = malformed("%v", err)
		}
	}
	if err == nil {
		err = p.checkSumDB(ctx, v)
	}
	if err != nil {
		v.release()
		return nil, err
	}
	return v, nil
}

// checkSumDB rejects, as clients would, a version that its checksum database does not confirm.
func (p *Publisher) checkSumDB(ctx context.Context, v *version) error {
	_, err := p.cfg.Node.Vet(ctx, v.zip, v.h1)
	if err == nil || ctx.Err() != nil {
		return ctx.Err()
	}
	reason, problem := cacheapi.Denied, "does not confirm this version, so clients would reject it"
	if cacheErr, _ := errors.AsType[*cacheapi.Error](err); cacheErr == nil || cacheErr.Reason != cacheapi.Mismatch && !cacheapi.ReasonOf(cacheErr.Err).Missing() {
		reason, problem = cacheapi.Busy, "is unavailable"
	}
	return &cacheapi.Error{Reason: reason, Err: err, Text: textfmt.Line(fmt.Sprintf(
		"the module is not private, and the checksum database %s: add %s to --private on all nodes and gateways (%v)", problem, v.Path, err), maxLine)}
}
