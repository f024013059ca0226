package rules_test

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

func TestCheckInBatchesReportsTheOldestDatabase(t *testing.T) {
	t.Parallel()
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		age := time.Minute
		if body, _ := io.ReadAll(r.Body); bytes.Contains(body, []byte("a.example/m1500")) { // in the second of three batches
			age = time.Hour
		}
		w.Header().Set("Cache-Status", "ringmod")
		w.Header().Set("Content-Type", "application/json")
		fmt.Fprintf(w, `{"has_rules": true, "coverage": {}, "database": {"age": "%.0fs"}}`, age.Seconds())
	}))
	defer s.Close()
	var list strings.Builder
	for i := range 2500 {
		fmt.Fprintf(&list, "a.example/m%04d v1.0.0\n", i)
	}
	out, _, err := check(t, s.URL, "", list.String(), true)
	if err != nil {
		t.Fatal(err)
	}
	result := &ringmodv1.CheckRulesResponse{}
	if err := (protojson.UnmarshalOptions{DiscardUnknown: true}).Unmarshal([]byte(out), result); err != nil {
		t.Fatal(err)
	}
	if got := result.GetDatabase().GetAge().AsDuration(); got != time.Hour {
		t.Errorf("the database is %v old, want %v", got, time.Hour)
	}
}
