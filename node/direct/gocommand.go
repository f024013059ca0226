package direct

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"os/exec"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/sys/command"
)

const (
	maxOutput = 16 << 20         // of a go command; the longest known version list is 400 KiB
	goTimeout = 10 * time.Minute // the go command reports no progress
)

// moduleInfo is the JSON output of go list -m and go mod download.
type moduleInfo struct {
	info

	GoMod    string // file path
	Zip      string // file path
	Versions []string
	Error    string // set by go mod download
}

// runGo runs the go command with further variables, and parses the JSON document that it prints.
func (r *request) runGo(ctx context.Context, env []string, args ...string) (*moduleInfo, error) {
	release, err := r.acquireSlot(ctx)
	if err != nil {
		return nil, err
	}
	defer release()
	var out bytes.Buffer
	err = r.run(ctx, command.Command{Program: r.cfg.Go, Args: args, Env: append(r.environ(r.access), env...), Stdout: &out, MaxOutput: maxOutput, MaxSilence: goTimeout})
	var f moduleInfo
	decodeErr := json.Unmarshal(out.Bytes(), &f)
	exit, failed := errors.AsType[*command.ExitError](err)
	switch {
	case errors.Is(err, exec.ErrNotFound):
		return nil, &cacheapi.Error{Reason: cacheapi.Broken, Source: source, Err: err, Text: "fetching from version control (direct) requires the go command, which was not found: " +
			"install go on this node, or put a module proxy before \"direct\" in --upstream"}
	case err == nil && decodeErr != nil:
		return nil, internalError("parsing go command output", decodeErr)
	case err == nil, failed && f.Zip != "": // go mod download may create the zip and then fail to extract it
		return &f, nil
	case failed && f.Error != "":
		exit.Stderr = f.Error
	}
	return nil, err
}
