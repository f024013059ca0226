package egress

// Modules that probes request from the proxies. They cannot exist, so the expected response is 404.
const (
	PublicProbe  = "ringmod.invalid/probe"
	PrivateProbe = "ringmod.invalid/private-probe"
)
