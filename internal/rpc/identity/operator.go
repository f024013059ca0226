package identity

import (
	"context"
	"log/slog"

	"google.golang.org/grpc/metadata"
)

// OperatorKey is the key by which logs name the operator who gave an order.
const OperatorKey = "operator"

// passedOn is the metadata in which a node that passes on an order names who gave it.
const operatorMetadata = "ringmod-operator"

// OperatorOf returns the name of the operator who gave the order that a call brings: its caller, or
// the one that a node names for which it asks. "" where there are no certificates.
func OperatorOf(ctx context.Context) string {
	caller, _ := Caller(ctx)
	switch caller.Role {
	case Operator:
		return caller.ID
	case Node:
		for _, name := range metadata.ValueFromIncomingContext(ctx, operatorMetadata) {
			if (Identity{caller.Cluster, Operator, name}).Check() == nil {
				return name
			}
		}
	}
	return ""
}

// PassOn returns the context of a call that passes on the order of the one that ctx belongs to.
func PassOn(ctx context.Context) context.Context {
	if name := OperatorOf(ctx); name != "" {
		return metadata.AppendToOutgoingContext(ctx, operatorMetadata, name)
	}
	return ctx
}

// LogOf returns a log that names an operator, log itself for "".
func LogOf(log *slog.Logger, operator string) *slog.Logger {
	if operator == "" {
		return log
	}
	return log.With(OperatorKey, operator)
}
