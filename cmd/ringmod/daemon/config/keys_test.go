package config

import "testing"

func TestOnlyLocalProcessesWithoutKeysUseAutomaticOnes(t *testing.T) {
	t.Parallel()
	const local, remote = "127.0.0.1:8083", "192.0.2.1:8083"
	node, gateway := Roles{Node: true}, Roles{Gateway: true}
	for name, test := range map[string]struct {
		o    Options
		want bool
	}{
		"node":                            {Options{Roles: node, GossipAddr: local}, true},
		"node with only a gossip key":     {Options{Roles: node, GossipAddr: remote, GossipKeyFile: "gossip.key"}, true},
		"node with a cluster key":         {Options{Roles: node, GossipAddr: local, ClusterKeyFile: "node.key"}, false},
		"node with a certificate":         {Options{Roles: node, GossipAddr: local, PeerCert: "node.pem"}, false},
		"insecure node":                   {Options{Roles: node, GossipAddr: local, Insecure: true}, false},
		"gateway that gossips locally":    {Options{Roles: gateway, GossipAddr: local}, true},
		"gateway that gossips remotely":   {Options{Roles: gateway, GossipAddr: remote, GossipKeyFile: "gossip.key"}, false},
		"gateway that follows locally":    {Options{Roles: gateway, ViewFrom: []string{"localhost:8082", "[::1]:8082"}}, true},
		"gateway that follows a far node": {Options{Roles: gateway, GossipAddr: local, ViewFrom: []string{local, remote}}, false},
	} {
		o := test.o
		o.AutomaticKeys = o.needsAutomaticKeys()
		if step := o.AutomaticKeysStep(); o.AutomaticKeys != test.want || (step != "") != test.want {
			t.Errorf("%s: got %v with the step %q, want %v", name, o.AutomaticKeys, step, test.want)
		}
	}
}
