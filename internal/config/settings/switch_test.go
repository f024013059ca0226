package settings_test

import (
	"testing"

	"github.com/ringmod/ringmod/internal/config/settings"
)

func TestSwitchFlagAcceptsOnlyBooleanWordsAndPrintsOnOrOff(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{"on": "on", " Off ": "off", "true": "on", `"no"`: "off", "0": "off", "": "must be on or off", "maybe": "must be on or off"} {
		on := text != "on"
		flag := settings.Switch(&on)
		err := flag.Set(text)
		got := flag.String()
		if err != nil {
			got = err.Error()
		}
		if got != want {
			t.Errorf("%q is %q, want %q", text, got, want)
		}
	}
}
