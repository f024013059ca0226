package ringmodv1_test

import (
	"math"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"

	"github.com/ringmod/ringmod/internal/cacheapi"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// NodeMeta is gossiped by memberlist, which allows at most 512 bytes. The string lengths are the
// maximums documented in the Member and NodeMeta messages.
func TestLargestNodeMetaFitsMemberlistLimit(t *testing.T) {
	t.Parallel()
	limits := map[protoreflect.Name]int{"id": 64, "region": 32, "zone": 32, "grpc_address": 128}
	meta := &ringmodv1.NodeMeta{Member: &ringmodv1.Member{}, DiskClass: math.MaxUint32, LoadClass: math.MaxUint32, Version: strings.Repeat("v", 48)}
	member := meta.GetMember().ProtoReflect()
	fields := member.Descriptor().Fields()
	for i := range fields.Len() {
		field := fields.Get(i)
		member.Set(field, largest(t, field, limits))
	}
	if got := proto.Size(meta); got > 512 {
		t.Errorf("the largest NodeMeta takes %d bytes, want at most 512", got)
	}
}

func largest(t *testing.T, field protoreflect.FieldDescriptor, limits map[protoreflect.Name]int) protoreflect.Value {
	t.Helper()
	switch kind := field.Kind(); kind {
	case protoreflect.StringKind:
		if limits[field.Name()] == 0 {
			t.Errorf("%s has no limit", field.Name())
		}
		return protoreflect.ValueOfString(strings.Repeat("x", limits[field.Name()]))
	case protoreflect.Uint32Kind, protoreflect.Fixed32Kind:
		return protoreflect.ValueOfUint32(math.MaxUint32)
	case protoreflect.Uint64Kind, protoreflect.Fixed64Kind:
		return protoreflect.ValueOfUint64(math.MaxUint64)
	case protoreflect.EnumKind:
		return protoreflect.ValueOfEnum(math.MaxInt32)
	case protoreflect.BoolKind:
		return protoreflect.ValueOfBool(true)
	case protoreflect.MessageKind:
		message := dynamicpb.NewMessage(field.Message())
		for i := range field.Message().Fields().Len() {
			inner := field.Message().Fields().Get(i)
			message.Set(inner, largest(t, inner, limits))
		}
		setting := &ringmodv1.ReplicaSetting{} // the only message type among the fields of Member
		proto.Merge(setting, message)
		return protoreflect.ValueOfMessage(setting.ProtoReflect())
	default:
		t.Fatalf("%s has kind %v, which has no largest value here", field.Name(), kind)
		return protoreflect.Value{}
	}
}

// The protobuf Reason enum must match cacheapi.Reason, except that each protobuf value is one higher,
// because 0 means unspecified.
func TestWireReasonsMatchCacheReasons(t *testing.T) {
	t.Parallel()
	for number, name := range ringmodv1.Reason_name {
		if number == 0 {
			continue
		}
		got := strings.ToLower(strings.TrimPrefix(name, "REASON_"))
		if want := cacheapi.Reason(number - 1).String(); got != want {
			t.Errorf("Reason %d is %q, want %q as in internal/cacheapi", number, got, want)
		}
	}
	if next := cacheapi.Reason(len(ringmodv1.Reason_name) - 1).String(); next != "unknown" {
		t.Errorf("internal/cacheapi has the reason %q, which Reason lacks", next)
	}
}

func TestWireSourcesMatchCacheSources(t *testing.T) {
	t.Parallel()
	for number, name := range ringmodv1.Source_name {
		if number == 0 {
			continue
		}
		got := strings.ToLower(strings.TrimPrefix(name, "SOURCE_"))
		if want := cacheapi.Source(number).String(); got != want {
			t.Errorf("Source %d is %q, want %q as in internal/cacheapi", number, got, want)
		}
	}
	if next := cacheapi.Source(len(ringmodv1.Source_name)).String(); next != "unknown" {
		t.Errorf("internal/cacheapi has the source %q, which Source lacks", next)
	}
}
