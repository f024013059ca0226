package node_test

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"testing"
	"testing/iotest"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node"
	"github.com/ringmod/ringmod/node/serve"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

func TestReadErrorReturnsDataLossAndReportsTheDamagedObject(t *testing.T) {
	t.Parallel()
	const size = 1 << 20
	damaged := make(chan string, 10)
	failing := cacheFunc(func(context.Context, cacheapi.Request) (*cacheapi.Object, error) {
		body := io.MultiReader(bytes.NewReader(make([]byte, size/2)), iotest.ErrReader(errors.New("input/output error")))
		return &cacheapi.Object{Size: size, SHA256: [32]byte{1}, Source: cacheapi.Disk, Body: io.NopCloser(body)}, nil
	})
	cc := serveCache(t, serve.Config{Cache: failing, OnDamaged: func(name string) { damaged <- name }})
	zip := fileOf(t, modPath, modVers, target.Zip)
	_, _, err := fetchWire(t.Context(), cc, cacheapi.Request{Target: zip}, longTimeout)
	if peerErr, ok := errors.AsType[*wire.PeerError](err); !ok || peerErr.Code != codes.DataLoss {
		t.Errorf("the caller gets %v, want %v", err, codes.DataLoss)
	}
	if got := <-damaged; got != zip.String() {
		t.Errorf("OnDamaged got %s, want %s", got, zip)
	}
}

// The gRPC status must have no ErrorDetail. The caller then tries another node, instead of treating
// the error as the final result for the object.
func TestServiceReturnsUnavailableForADeadDisk(t *testing.T) {
	t.Parallel()
	dead := cacheFunc(func(context.Context, cacheapi.Request) (*cacheapi.Object, error) {
		return nil, &cacheapi.Error{Reason: cacheapi.Internal, Err: fmt.Errorf("%w: no answer", store.ErrDead)}
	})
	cc := serveCache(t, serve.Config{Cache: dead})
	stream, err := ringmodv1.NewCacheServiceClient(cc).Get(t.Context(), &ringmodv1.GetRequest{Target: fileOf(t, modPath, modVers, target.Zip).String()})
	if err == nil {
		_, err = stream.Recv()
	}
	if s := status.Convert(err); s.Code() != codes.Unavailable || len(s.Details()) > 0 {
		t.Errorf("%v with %v, want %v without details", err, s.Details(), codes.Unavailable)
	}
}

// Each object passed to Take and Replace claims to be verified. Replace must ignore that claim.
func TestReplaceOverwritesAStoredObjectOnlyWithValidContent(t *testing.T) {
	t.Parallel()
	fake := upstreamtest.New(t, oneModule(1<<20))
	n, mem := newNode(t, node.Config{Source: loopbackClient(t, fake.URL), Peers: newPeers(t, "self")})
	object := func(data []byte) *cacheapi.Object {
		return &cacheapi.Object{Size: int64(len(data)), SHA256: sha256.Sum256(data), H1: "h1:claimed", Verified: true, Body: io.NopCloser(bytes.NewReader(data))}
	}
	f, valid := fileOf(t, modPath, modVers, target.Mod), fake.Mod(modPath, modVers)
	const older = "module example.com/older\n"
	p, err := mem.Create(f.String())
	if err == nil {
		_, _ = io.WriteString(p, older)
		_, err = p.Commit(store.Proof{})
	}
	if err != nil {
		t.Fatal(err)
	}
	for _, step := range []struct {
		name string
		take func(context.Context, target.Target, *cacheapi.Object) error
		data []byte
		fail bool
		want string
	}{
		{"Take keeps the existing copy", n.Take, valid, false, older},
		{"Replace rejects an invalid go.mod", n.Replace, []byte("<html>"), true, older},
		{"Replace stores a valid go.mod", n.Replace, valid, false, string(valid)},
	} {
		err := step.take(t.Context(), f, object(step.data))
		obj, openErr := mem.Open(t.Context(), f.String())
		if openErr != nil {
			t.Fatal(openErr)
		}
		got, _ := io.ReadAll(obj.File)
		obj.File.Close()
		if (err != nil) != step.fail || string(got) != step.want {
			t.Errorf("%s: %v, stored %q, want %q", step.name, err, got, step.want)
		}
	}
}
