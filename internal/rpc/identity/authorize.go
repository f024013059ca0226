package identity

import (
	"context"
	"slices"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	reflectionpb "google.golang.org/grpc/reflection/grpc_reflection_v1"
	reflectionalphapb "google.golang.org/grpc/reflection/grpc_reflection_v1alpha"
	"google.golang.org/grpc/status"

	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// permissions groups the methods by the roles that may call them. 'make docs' generates the table of
// roles in docs/deploy/security.md from it, so a group's doc must cover each of its methods.
var permissions = []struct {
	doc     string
	roles   []Role
	methods []string
}{
	{
		// Gateways filter the results to what their client may see.
		doc:   "Read modules, the module index, the inventory, download records, vulnerabilities, ages, licenses, membership, status and the list of changes, and receive every purge with its reason and operator",
		roles: []Role{Node, Gateway, Operator},
		methods: []string{
			ringmodv1.CacheService_Get_FullMethodName,
			ringmodv1.CacheService_GetSmall_FullMethodName,
			ringmodv1.CacheService_Stat_FullMethodName,
			ringmodv1.CacheService_ModuleIndex_FullMethodName,
			ringmodv1.ClusterService_GetView_FullMethodName,
			ringmodv1.ClusterService_WatchView_FullMethodName,
			ringmodv1.AdminService_Status_FullMethodName,
			ringmodv1.AdminService_Explain_FullMethodName,
			ringmodv1.InventoryService_ListVersions_FullMethodName,
			ringmodv1.InventoryService_ListModules_FullMethodName,
			ringmodv1.ImpactService_Vulns_FullMethodName,
			ringmodv1.ImpactService_Uses_FullMethodName,
			ringmodv1.ImpactService_Usage_FullMethodName,
			ringmodv1.VulnDBService_GetVulnDB_FullMethodName,
			ringmodv1.ChangeService_ListChanges_FullMethodName, // gateways show the result only to admins
			ringmodv1.LicenseService_GetLicenses_FullMethodName,
			ringmodv1.AgeService_Ages_FullMethodName,
			healthpb.Health_Check_FullMethodName,
			healthpb.Health_List_FullMethodName,
			healthpb.Health_Watch_FullMethodName,
			reflectionpb.ServerReflection_ServerReflectionInfo_FullMethodName,
			reflectionalphapb.ServerReflection_ServerReflectionInfo_FullMethodName,
		},
	},
	{
		doc:   "Refresh, publish",
		roles: []Role{Gateway, Node, Operator},
		methods: []string{
			ringmodv1.AdminService_Refresh_FullMethodName, // a gateway sends it when it receives a push webhook
			ringmodv1.AdminService_Publish_FullMethodName, // a gateway relays an upload after checking the client's token
		},
	},
	{
		doc:   "Announce copies, report gateway status, file edits and downloads, exchange daily records, receive shared settings and signing keys",
		roles: []Role{Node, Gateway},
		methods: []string{
			ringmodv1.ClusterService_ReportGateway_FullMethodName,
			ringmodv1.PeerService_Announce_FullMethodName,
			ringmodv1.UsageService_RecordUsage_FullMethodName,
			ringmodv1.GatewayService_CheckIn_FullMethodName,
			ringmodv1.ChangeService_ReportFile_FullMethodName,
			ringmodv1.DailyService_SyncDaily_FullMethodName,
		},
	},
	{
		doc:   "Anti-entropy and other node-to-node calls",
		roles: []Role{Node},
		methods: []string{
			ringmodv1.PeerService_Digests_FullMethodName,
			ringmodv1.PeerService_Keys_FullMethodName,
			ringmodv1.PeerService_Tombstones_FullMethodName,
			ringmodv1.PeerService_Outdate_FullMethodName,
			ringmodv1.PeerService_Hosts_FullMethodName,
			ringmodv1.PeerService_FollowModuleIndex_FullMethodName,
			ringmodv1.PeerService_Place_FullMethodName,
			ringmodv1.EgressService_ExchangeEgress_FullMethodName,
			ringmodv1.SeedService_ForgetSeed_FullMethodName,
			ringmodv1.SourceService_PingSource_FullMethodName,
			ringmodv1.SourceService_ListSamples_FullMethodName,
			ringmodv1.InventoryService_ScanInventory_FullMethodName,
			ringmodv1.ImpactService_ScanRequirements_FullMethodName,
			ringmodv1.ImpactService_SyncFindings_FullMethodName,
			ringmodv1.SettingsService_SyncSettings_FullMethodName,
			ringmodv1.AgeService_SyncAges_FullMethodName,
		},
	},
	{
		// Nodes relay these commands of an operator to other nodes.
		doc:   "Drain, scrub, audit, list a node's files, export and import version ages, record exports, back up and restore",
		roles: []Role{Node, Operator},
		methods: []string{
			ringmodv1.AdminService_Drain_FullMethodName,
			ringmodv1.AdminService_Scrub_FullMethodName,
			ringmodv1.AdminService_Audit_FullMethodName,
			ringmodv1.AdminService_Held_FullMethodName,
			ringmodv1.BackupService_Backup_FullMethodName,
			ringmodv1.BackupService_Restore_FullMethodName,
			ringmodv1.BundleService_SyncTrees_FullMethodName,
			ringmodv1.AgeService_ExportAges_FullMethodName,
			ringmodv1.AgeService_ImportAges_FullMethodName,
		},
	},
	{
		doc:   "Purge and run `purge --list`, import modules or a vulnerability database, change a member's state, show or change the replication factor, shared settings and tokens, accept lost modules or download records, connect to one node through another",
		roles: []Role{Operator},
		methods: []string{
			ringmodv1.AdminService_SetState_FullMethodName,
			ringmodv1.AdminService_Replicas_FullMethodName,
			ringmodv1.AdminService_Purge_FullMethodName,
			ringmodv1.AdminService_Purges_FullMethodName,
			ringmodv1.AdminService_Import_FullMethodName,
			ringmodv1.UsageService_AcceptLostDownloads_FullMethodName,
			ringmodv1.VulnDBService_PutVulnDB_FullMethodName,
			ringmodv1.SettingsService_ApplySettings_FullMethodName,
			ringmodv1.SettingsService_EditTokens_FullMethodName,
			ringmodv1.SettingsService_ListTokens_FullMethodName,
			ringmodv1.SettingsService_GetSettings_FullMethodName,
			ringmodv1.PlacementService_AcceptLostCopies_FullMethodName,
			ringmodv1.TunnelService_Tunnel_FullMethodName,
		},
	},
}

// callers maps each method in permissions to its roles.
var callers = func() map[string][]Role {
	roles := map[string][]Role{}
	for _, p := range permissions {
		for _, method := range p.methods {
			roles[method] = p.roles
		}
	}
	return roles
}()

// MayCall reports whether a role may call a method, given as /SERVICE/METHOD.
func MayCall(role Role, method string) bool { return slices.Contains(callers[method], role) }

func authorize(ctx context.Context, method string) error {
	id, ok := Caller(ctx)
	if !ok {
		return status.Error(codes.Unauthenticated, "no certificate")
	}
	if !MayCall(id.Role, method) {
		return status.Errorf(codes.PermissionDenied, "%s may not call %s, which is for the roles %v", id, method, callers[method])
	}
	return nil
}

// ServerOptions returns the credentials and interceptors for a member's server, or nil if c is nil.
// A call fails with PermissionDenied if the caller's role is not allowed to make it.
func (c *Credentials) ServerOptions() []grpc.ServerOption {
	if c == nil {
		return nil
	}
	return []grpc.ServerOption{
		grpc.Creds(c.Server()),
		grpc.ChainUnaryInterceptor(authorizeUnary),
		grpc.ChainStreamInterceptor(authorizeStream),
	}
}

func authorizeUnary(ctx context.Context, req any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
	if err := authorize(ctx, info.FullMethod); err != nil {
		return nil, err
	}
	return handler(ctx, req)
}

func authorizeStream(srv any, stream grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
	if err := authorize(stream.Context(), info.FullMethod); err != nil {
		return err
	}
	return handler(srv, stream)
}
