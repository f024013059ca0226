//go:build linux

package kubernetes

import (
	"fmt"
	"net"
	"strings"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/harness/gitserver"
)

// installWithoutARegion checks that a new installation serves although the pods of one region cannot be scheduled,
// and another region has no nodes.
func (o *operator) installWithoutARegion() {
	o.t.Helper()
	o.run(`kubectl create namespace partial
helm install ringmod deploy/helm -n partial --set settings.upstream=https://mirror.example.com,certificates.from=none,node.replicas=1,gateway.replicas=0 --set-json 'regions=[
	{"name": "default"}, {"name": "pending", "node": {"pod": {"nodeSelector": {"no": "machine"}}}},
	{"name": "office", "node": {"replicas": 0}, "gateway": {"replicas": 1}}]'
kubectl -n partial rollout status --timeout=5m statefulset/ringmod-node deployment/ringmod-gateway-office`)
	o.await(`curl -fsSo /dev/null "http://$(kubectl -n partial get service ringmod-office -o jsonpath='{.spec.clusterIP}'):8080/example.com/first/@v/v1.0.0.zip"`)
	o.run("helm uninstall ringmod -n partial")
}

// upgradeToEdgesAndPrivateModules replaces every pod, and downloads a module that needs the direct image and a token.
func (o *operator) upgradeToEdgesAndPrivateModules() {
	o.t.Helper()
	const private = "git.example.com/team/lib"
	git := gitserver.New(o.t)
	git.Repo(private).Commit(map[string]string{"go.mod": "module " + private + "\n"}, "v1.0.0")
	git.Guard("git.example.com/team", "ci", "secret")
	l, err := (&net.ListenConfig{}).Listen(o.t.Context(), "tcp", "10.0.0.1:443")
	if err != nil {
		o.t.Fatal(err)
	}
	o.t.Cleanup(func() { l.Close() })
	go func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			go git.Pass(conn)
		}
	}()
	stop := o.forward()
	o.run("echo 'anyone - *' | ringmod settings apply --auth-file /dev/stdin")
	stop()
	o.during("rolling upgrade", func() {
		o.run(`echo secret >team.token
echo 'git.example.com/team: {login: ci, token: "file:team.token"}' >credentials.yaml
kubectl create configmap ca --from-file=` + git.CAFile + `
helm upgrade ringmod deploy/helm --reset-then-reuse-values --set gateway.settings.disk-cache=100MiB,node.env.SSL_CERT_FILE=/ca/ca.pem \
	--set-json 'node.volumes=[{"name": "ca", "configMap": {"name": "ca"}}],node.volumeMounts=[{"name": "ca", "mountPath": "/ca"}]'`)
		o.ready()
		o.follow("private")
		o.ready()
	})
	harness.NewGo(o.t, "GOPROXY="+o.service(), "GOSUMDB=off").Must("mod", "download", private+"@v1.0.0")
}

func (o *operator) purgeAfterAnEdgeRollout() {
	o.t.Helper()
	o.during("replacing the edges", func() {
		o.run("kubectl rollout restart deployment/ringmod-gateway")
		o.ready()
	})
	o.await("! kubectl get pod | grep Terminating")
	o.run("ringmod purge example.com/leaked@v1.0.0 --reason leaked")
}

// warmAndExport uses enough modules that the forwarded node is not a replica of all.
func (o *operator) warmAndExport() {
	o.t.Helper()
	var modules []string
	for i := range 12 {
		m := upstreamtest.Module{Path: fmt.Sprint("example.com/m", i), Version: "v1.0.0", Pad: 1 << 20}
		o.fake.Add(m)
		modules = append(modules, m.Path+"@"+m.Version)
	}
	args := " --platform none " + strings.Join(modules, " ")
	o.run("ringmod warm" + args + " && ringmod export --output bundle.tar" + args)
	if files := o.run("tar -tf bundle.tar"); strings.Count(files, ".zip\n") != len(modules) {
		o.t.Errorf("want %d zips in the bundle, got\n%s", len(modules), files)
	}
}
