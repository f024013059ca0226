package main

import (
	"encoding/json"
	"maps"
	"regexp"
	"strings"
	"testing"

	"github.com/spf13/pflag"
)

// Each flag of the node and gateway commands, except --help and --config, must be in the chart's
// schema or templates, and the schema must not accept unknown flags.
func TestHelmChartSettingsMatchFlags(t *testing.T) {
	t.Parallel()
	type settings struct{ PatternProperties map[string]any }
	var schema struct {
		Definitions struct {
			Settings      settings
			Node, Gateway struct{ Properties struct{ Settings settings } }
		}
	}
	if err := json.Unmarshal([]byte(readDeployFile(t, "helm/values.schema.json")), &schema); err != nil {
		t.Fatal(err)
	}
	templates := readDeployFile(t, "helm/templates/_helpers.tpl") + readDeployFile(t, "helm/templates/node.yaml") + readDeployFile(t, "helm/templates/gateway.yaml") + "--config"
	roleSettings := map[string]settings{"node": schema.Definitions.Node.Properties.Settings, "gateway": schema.Definitions.Gateway.Properties.Settings}
	for _, cmd := range rootCommand().Commands() {
		if roleSettings[cmd.Name()].PatternProperties == nil {
			continue
		}
		maps.Copy(roleSettings[cmd.Name()].PatternProperties, schema.Definitions.Settings.PatternProperties)
		accepted := map[string]bool{}
		for pattern := range roleSettings[cmd.Name()].PatternProperties {
			for name := range strings.SplitSeq(strings.Trim(pattern, "^()$"), "|") {
				accepted[name] = true
				if cmd.Flags().Lookup(name) == nil {
					t.Errorf("the chart accepts %s, which 'ringmod %s' does not have", name, cmd.Name())
				}
			}
		}
		cmd.Flags().VisitAll(func(f *pflag.Flag) {
			if !accepted[f.Name] && !strings.Contains(templates, "--"+f.Name) && f.Name != "help" {
				t.Errorf("the chart has no way to set --%s of 'ringmod %s'", f.Name, cmd.Name())
			}
		})
	}
}

func TestChartGatewaysHaveAWritableCacheDirectory(t *testing.T) {
	t.Parallel()
	_, gateway, _ := strings.Cut(readDeployFile(t, "kubernetes/ringmod.yaml"), "kind: Deployment")
	gateway, _, _ = strings.Cut(gateway, "\n---")
	dir := regexp.MustCompile(`name: CACHE_DIRECTORY\s+value: "(.+)"`).FindStringSubmatch(gateway)
	if dir == nil || !strings.Contains(gateway, "mountPath: "+dir[1]+"}") {
		t.Errorf("the cache directory %q is not a writable volume", dir)
	}
}
