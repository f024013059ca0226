package schemas

import (
	"fmt"
	"maps"
	"slices"

	apps "k8s.io/api/apps/v1"
	core "k8s.io/api/core/v1"
	networking "k8s.io/api/networking/v1"
	policy "k8s.io/api/policy/v1"
)

// pods describes the pod template of a Deployment or StatefulSet.
type pods struct {
	owner    string
	selector map[string]string
	template core.PodTemplateSpec
	claims   []core.PersistentVolumeClaim
	service  string // a StatefulSet's serviceName; empty for a Deployment
}

// checkReferences returns the problems that decoding cannot detect: dangling references between objects, and
// fragile pod settings.
func checkReferences(objects []any) (problems []string) {
	services := map[string]*core.Service{}
	var all []pods
	for _, o := range objects {
		switch o := o.(type) {
		case *core.Service:
			services[o.Name] = o
		case *apps.Deployment:
			all = append(all, pods{o.Name, o.Spec.Selector.MatchLabels, o.Spec.Template, nil, ""})
		case *apps.StatefulSet:
			all = append(all, pods{o.Name, o.Spec.Selector.MatchLabels, o.Spec.Template, o.Spec.VolumeClaimTemplates, o.Spec.ServiceName})
		}
	}
	for _, p := range all {
		problems = append(append(problems, p.checkReferences(services)...), p.checkResilience()...)
	}
	for _, o := range objects {
		switch o := o.(type) {
		case *core.Service:
			problems = append(problems, checkSelector("Service "+o.Name, o.Spec.Selector, o.Spec.Ports, all)...)
		case *policy.PodDisruptionBudget:
			problems = append(problems, checkSelector("PodDisruptionBudget "+o.Name, o.Spec.Selector.MatchLabels, nil, all)...)
		case *networking.Ingress:
			backend := o.Spec.Rules[0].HTTP.Paths[0].Backend.Service
			s := services[backend.Name]
			if s == nil || !slices.ContainsFunc(s.Spec.Ports, func(p core.ServicePort) bool { return p.Name == backend.Port.Name }) {
				problems = append(problems, fmt.Sprintf("Ingress %s refers to the missing backend %v", o.Name, backend))
			}
		}
	}
	return problems
}

func (p pods) checkReferences(services map[string]*core.Service) (problems []string) {
	if !selectorMatches(p.selector, p.template.Labels) {
		problems = append(problems, p.owner+" does not select its own pods")
	}
	if p.service != "" && (services[p.service] == nil || !services[p.service].Spec.PublishNotReadyAddresses) {
		problems = append(problems, fmt.Sprintf("%s: no Service %s with publishNotReadyAddresses", p.owner, p.service))
	}
	volumes := map[string]bool{}
	for _, c := range p.claims {
		volumes[c.Name] = true
	}
	for _, v := range p.template.Spec.Volumes {
		volumes[v.Name] = true
		if v.Projected != nil {
			problems = append(problems, duplicatePaths(p.owner, v.Projected.Sources)...)
		}
	}
	for _, m := range p.template.Spec.Containers[0].VolumeMounts {
		if !volumes[m.Name] {
			problems = append(problems, fmt.Sprintf("%s mounts the undefined volume %s", p.owner, m.Name))
		}
		if m.SubPath != "" {
			problems = append(problems, fmt.Sprintf("%s never sees updates of %s, which it mounts with a subPath", p.owner, m.Name))
		}
		delete(volumes, m.Name)
	}
	for name := range volumes {
		problems = append(problems, fmt.Sprintf("%s does not mount %s", p.owner, name))
	}
	return problems
}

// checkResilience reports settings that can take down more pods at a time than necessary.
func (p pods) checkResilience() (problems []string) {
	for _, spread := range p.template.Spec.TopologySpreadConstraints {
		if spread.WhenUnsatisfiable == core.DoNotSchedule && spread.MinDomains == nil { // without minDomains, a maxSkew of 1 allows a second pod on a machine as soon as every machine has one pod
			problems = append(problems, p.owner+" may have two pods on one machine")
		}
	}
	if live := p.template.Spec.Containers[0].LivenessProbe; live.TimeoutSeconds < 10 {
		problems = append(problems, p.owner+" is killed when its machine is busy")
	}
	return problems
}

// duplicatePaths reports paths that occur more than once in a projected volume.
func duplicatePaths(owner string, sources []core.VolumeProjection) (problems []string) {
	seen := map[string]bool{}
	for _, source := range sources {
		for _, item := range source.Secret.Items {
			if seen[item.Path] {
				problems = append(problems, fmt.Sprintf("%s has two files %s in one volume", owner, item.Path))
			}
			seen[item.Path] = true
		}
	}
	return problems
}

// checkSelector checks that a selector matches some pods, and that those pods expose the given
// Service ports.
func checkSelector(name string, selector map[string]string, ports []core.ServicePort, all []pods) (problems []string) {
	matched := false
	for _, p := range all {
		if !selectorMatches(selector, p.template.Labels) {
			continue
		}
		matched = true
		open := map[string]string{}
		for _, c := range p.template.Spec.Containers[0].Ports {
			open[c.Name] = fmt.Sprint(c.ContainerPort, c.Protocol)
		}
		for _, port := range ports {
			if open[port.Name] != fmt.Sprint(port.Port, port.Protocol) {
				problems = append(problems, fmt.Sprintf("%s: %s has no port %s %d", name, p.owner, port.Name, port.Port))
			}
		}
	}
	if !matched {
		problems = append(problems, name+" selects no pods")
	}
	return problems
}

// selectorMatches reports whether selector is non-empty and labels contains all its entries.
func selectorMatches(selector, labels map[string]string) bool {
	merged := maps.Clone(labels)
	maps.Copy(merged, selector)
	return len(selector) > 0 && maps.Equal(merged, labels)
}
