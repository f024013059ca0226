package archive

import (
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"
)

// The endpoint can be set in the profile, in its nested s3 settings or in a services section.
func TestEndpointIsReadFromTheAWSConfigFile(t *testing.T) {
	file := filepath.Join(t.TempDir(), "config")
	err := os.WriteFile(file, []byte(`[default]
region = eu-1
endpoint_url = http://all.test
s3 =
  addressing_style = path

[profile nested]
region = eu-1
s3 =
  addressing_style = virtual
  endpoint_url = http://nested.test

[profile service]
region = eu-1
services = local
endpoint_url = http://all.test

[services local]
dynamodb =
  endpoint_url = http://dynamodb.test
s3 =
  endpoint_url = http://s3.test
sqs =
  endpoint_url = http://sqs.test
`), 0o600)
	if err != nil {
		t.Fatal(err)
	}
	t.Setenv("AWS_CONFIG_FILE", file)
	t.Setenv("AWS_ENDPOINT_URL_S3", "")
	t.Setenv("AWS_ENDPOINT_URL", "")
	t.Setenv("AWS_REGION", "")
	t.Setenv("AWS_ACCESS_KEY_ID", "key")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "secret")
	for profile, want := range map[string]string{
		"": "http://all.test/modules/go/a", "nested": "http://modules.nested.test/go/a", "service": "http://s3.test/modules/go/a",
	} {
		t.Setenv("AWS_PROFILE", profile)
		settings, err := readSettings(nil)
		if err != nil {
			t.Fatal(err)
		}
		client, err := settings.client()
		if err != nil {
			t.Fatal(err)
		}
		signed, err := client.PresignedGetObject(t.Context(), "modules", "go/a", time.Minute, nil)
		if err != nil || !strings.HasPrefix(signed.String(), want+"?") {
			t.Errorf("profile %q: got %v, %v, want %s", profile, signed, err, want)
		}
	}
}

func TestCABundleIsReadFromTheAWSConfigFile(t *testing.T) {
	file := filepath.Join(t.TempDir(), "config")
	if err := os.WriteFile(file, []byte("[default]\nca_bundle = /missing.pem\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	t.Setenv("AWS_CONFIG_FILE", file)
	t.Setenv("AWS_CA_BUNDLE", "")
	if _, err := readSettings(nil); err == nil || !strings.Contains(err.Error(), "/missing.pem") {
		t.Errorf("got %v, want an error about the file of ca_bundle", err)
	}
}

func TestDualStackIsOffUnlessRequested(t *testing.T) {
	t.Setenv("AWS_REGION", "eu-west-1")
	for _, row := range []struct{ endpoint, variable, want string }{
		{"", "", "modules.s3.eu-west-1.amazonaws.com"},
		{"https://s3.eu-west-1.amazonaws.com", "", "modules.s3.eu-west-1.amazonaws.com"},
		{"", "true", "modules.s3.dualstack.eu-west-1.amazonaws.com"},
		{"https://s3.dualstack.eu-west-1.amazonaws.com", "", "modules.s3.dualstack.eu-west-1.amazonaws.com"},
	} {
		t.Setenv("AWS_ENDPOINT_URL", row.endpoint)
		t.Setenv("AWS_USE_DUALSTACK_ENDPOINT", row.variable)
		settings, err := readSettings(nil)
		if err != nil {
			t.Fatal(err)
		}
		client, err := settings.client()
		if err != nil {
			t.Fatal(err)
		}
		signed, err := client.PresignedGetObject(t.Context(), "modules", "a", time.Minute, nil) // sends nothing
		if err != nil || signed.Host != row.want {
			t.Errorf("%v: got %v, %v", row, signed, err)
		}
	}
}

func TestReadOnlyDirectoryErrorSuggestsTheSystemdSetting(t *testing.T) {
	t.Parallel()
	err := (&dirStore{root: "/mnt/archive"}).failure(&fs.PathError{Op: "mkdir", Path: "/mnt/archive/.ringmod", Err: syscall.EROFS})
	if !strings.Contains(err.Error(), "ReadWritePaths=/mnt/archive") {
		t.Errorf("got %v, want the setting", err)
	}
}
