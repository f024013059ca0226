package wire

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/sys/sysfile"
	"github.com/ringmod/ringmod/internal/textfmt"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// maxText is the maximum length in bytes of an ErrorDetail's text and source (error.proto).
const maxText = 512

// reasons maps each cacheapi.Reason to its wire value and gRPC code (error.proto).
var reasons = [...]struct {
	wire ringmodv1.Reason
	code codes.Code
}{
	cacheapi.Internal:  {ringmodv1.Reason_REASON_INTERNAL, codes.Internal},
	cacheapi.NotFound:  {ringmodv1.Reason_REASON_NOT_FOUND, codes.NotFound},
	cacheapi.Gone:      {ringmodv1.Reason_REASON_GONE, codes.NotFound},
	cacheapi.NotCached: {ringmodv1.Reason_REASON_NOT_CACHED, codes.NotFound},
	cacheapi.Malformed: {ringmodv1.Reason_REASON_MALFORMED, codes.InvalidArgument},
	cacheapi.Denied:    {ringmodv1.Reason_REASON_DENIED, codes.PermissionDenied},
	cacheapi.Busy:      {ringmodv1.Reason_REASON_BUSY, codes.ResourceExhausted},
	cacheapi.Broken:    {ringmodv1.Reason_REASON_UPSTREAM_BROKEN, codes.Unavailable},
	cacheapi.Slow:      {ringmodv1.Reason_REASON_UPSTREAM_SLOW, codes.DeadlineExceeded},
	cacheapi.Mismatch:  {ringmodv1.Reason_REASON_CHECKSUM_MISMATCH, codes.FailedPrecondition},
	cacheapi.Purged:    {ringmodv1.Reason_REASON_PURGED, codes.NotFound},
}

func knownReason(r cacheapi.Reason) cacheapi.Reason {
	if int(r) < len(reasons) {
		return r
	}
	return cacheapi.Internal
}

// Errors that a PeerError may wrap instead of a gRPC status.
var (
	// ErrSilent means that the node sent no message in time, or that Options.Alive was canceled.
	// The node is probably down or frozen: with a slow upstream, it would still send heartbeats.
	ErrSilent = errors.New("no heartbeat received")
	// ErrStreamLimit means that all of the connection's streams are in use, so the node is busy.
	ErrStreamLimit = errors.New("no stream available")
	// ErrProtocol means that the node sent an invalid message or corrupt data.
	ErrProtocol = errors.New("invalid response")
)

// PeerError is a failure of a node or of the connection. It never means that an object is missing.
type PeerError struct {
	Node string // the caller's name for the node; may be empty
	// Code is the gRPC status code, received or generated locally. ResourceExhausted usually means
	// that the node is busy. DataLoss means that its copy or response was corrupt.
	Code codes.Code
	Err  error // ErrSilent, ErrStreamLimit, a wrapped ErrProtocol, or a gRPC status
}

func (e *PeerError) Error() string {
	text := e.Err.Error()
	if st, ok := status.FromError(e.Err); ok {
		text = Line(st.Message())
	}
	text = cmp.Or(text, e.Code.String())
	if e.Node == "" {
		return "request to node failed: " + text
	}
	return "request to node " + e.Node + " failed: " + text
}

// Unwrap returns the cause.
func (e *PeerError) Unwrap() error { return e.Err }

// Status converts err to the gRPC status that a handler returns. A *cacheapi.Error is attached as an
// ErrorDetail, a *PeerError becomes Unavailable, and context errors and statuses keep their code.
// Any other error becomes Internal, and its text is not sent.
func Status(err error) error {
	if err == nil {
		return nil
	}
	if st := knownStatus(err); st != nil {
		return st
	}
	text := "unexpected error; see the node's log"
	if errors.Is(err, sysfile.ErrTempDir) {
		text = "on the node, " + sysfile.ErrTempDir.Error()
	}
	return withDetail(&cacheapi.Error{Reason: cacheapi.Internal, Text: text})
}

// OperatorStatus is like Status, for a caller that is an operator. It logs an unexpected error, and sends its text.
func OperatorStatus(ctx context.Context, log *slog.Logger, err error) error {
	if err == nil {
		return nil
	}
	if st := knownStatus(err); st != nil {
		return st
	}
	log.ErrorContext(ctx, "admin request failed", "err", err)
	return withDetail(&cacheapi.Error{Reason: cacheapi.Internal, Err: err})
}

// knownStatus returns nil for an unexpected error, whose text may name files of the node.
func knownStatus(err error) error {
	if e, ok := errors.AsType[*cacheapi.Error](err); ok {
		return withDetail(e)
	}
	if e, ok := errors.AsType[*PeerError](err); ok {
		return status.Error(codes.Unavailable, Line(e.Error()))
	}
	switch {
	case errors.Is(err, context.Canceled):
		return status.Error(codes.Canceled, "canceled")
	case errors.Is(err, context.DeadlineExceeded):
		return status.Error(codes.DeadlineExceeded, "deadline exceeded")
	}
	if st, ok := status.FromError(err); ok {
		return st.Err()
	}
	return nil
}

func withDetail(e *cacheapi.Error) error {
	detail := Detail(e)
	st := status.New(reasons[knownReason(e.Reason)].code, e.Reason.String()+": "+detail.GetText())
	if detailed, err := st.WithDetails(detail); err == nil {
		st = detailed
	}
	return st.Err()
}

// Detail converts e to its wire form.
func Detail(e *cacheapi.Error) *ringmodv1.ErrorDetail {
	text := e.Text
	if text == "" && e.Err != nil {
		text = e.Err.Error()
	}
	detail := &ringmodv1.ErrorDetail{Reason: reasons[knownReason(e.Reason)].wire, Source: Line(e.Source), Text: Line(text), Unreachable: e.Unreachable || e.Uncertain}
	detail.SourceIsNode = e.SourceIsNode
	detail.PrivateOnOtherNode = errors.Is(e.Err, privacy.ErrOtherNode)
	detail.MissingProof, detail.MissingProofDatabase = ringmodv1.ProofPart(e.MissingProof.Part), Line(e.MissingProof.Database)
	detail.Conclusive = e.Reason == cacheapi.NotCached && !e.Uncertain
	detail.Assumed, detail.PartlyAbsent = e.Assumed, e.PartlyAbsent
	detail.NoCopy = e.NoCopy
	detail.Mistyped = e.Mistyped
	detail.ModuleOnly = e.ModuleOnly
	if e.RetryAfter > 0 {
		detail.RetryAfter = durationpb.New(e.RetryAfter)
	}
	return detail
}

// FromStatus converts the error of a gRPC call to a *cacheapi.Error if it has a valid ErrorDetail, and
// otherwise to a *PeerError. It does not recognize cancellation of the caller's own context, so
// check that first. node names the peer and may be empty.
func FromStatus(err error, node string) error {
	if err == nil {
		return nil
	}
	st := status.Convert(err)
	for _, d := range st.Details() {
		if detail, ok := d.(*ringmodv1.ErrorDetail); ok {
			if e := fromDetail(detail, st.Code(), node); e != nil {
				return e
			}
			break
		}
	}
	return &PeerError{Node: node, Code: st.Code(), Err: err}
}

// fromDetail converts d to a *cacheapi.Error, or returns nil if its reason contradicts the gRPC code.
func fromDetail(d *ringmodv1.ErrorDetail, code codes.Code, node string) error {
	e := &cacheapi.Error{Reason: cacheapi.Internal, Source: cmp.Or(Line(d.GetSource()), node), Text: Line(d.GetText()), RetryAfter: duration(d.GetRetryAfter())}
	e.SourceIsNode = e.Source == node || d.GetSourceIsNode()
	e.MissingProof = MissingProof(d)
	e.Assumed, e.PartlyAbsent = d.GetAssumed(), d.GetPartlyAbsent()
	e.NoCopy = d.GetNoCopy()
	e.Mistyped = d.GetMistyped()
	e.ModuleOnly = d.GetModuleOnly()
	if d.GetReason() == ringmodv1.Reason_REASON_NOT_CACHED {
		e.Uncertain = !d.GetConclusive()
	} else {
		e.Unreachable = d.GetUnreachable()
	}
	if d.GetPrivateOnOtherNode() {
		e.Err, e.SourceIsNode = privacy.ErrOtherNode, true
	}
	for reason, row := range reasons {
		if row.wire == d.GetReason() {
			e.Reason = cacheapi.Reason(reason)
			if row.code != code {
				return nil
			}
		}
	}
	return e
}

// MissingProof returns the part of a checksum proof that d reports as missing, if any.
func MissingProof(d *ringmodv1.ErrorDetail) cacheapi.MissingProof {
	return cacheapi.MissingProof{Database: Line(d.GetMissingProofDatabase()), Part: cacheapi.ProofPart(d.GetMissingProof())}
}

// Line reduces text to one printable line that fits into an ErrorDetail.
func Line(text string) string { return textfmt.Line(text, maxText) }

// duration converts d to a time.Duration, saturating on overflow. A nil or negative d yields 0.
func duration(d *durationpb.Duration) time.Duration { return max(0, d.AsDuration()) }
