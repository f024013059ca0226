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

var (
	all       = []Role{Node, Gateway, Operator}
	members   = []Role{Node, Gateway}
	nodes     = []Role{Node}
	operators = []Role{Operator}
	relays    = []Role{Node, Operator} // nodes relay operators' commands to other nodes
)

// callers lists the roles that may call each method.
var callers = map[string][]Role{
	ringmodv1.CacheService_Get_FullMethodName:         all,
	ringmodv1.CacheService_GetSmall_FullMethodName:    all,
	ringmodv1.CacheService_Stat_FullMethodName:        all,
	ringmodv1.CacheService_ModuleIndex_FullMethodName: all,

	ringmodv1.ClusterService_GetView_FullMethodName:       all,
	ringmodv1.ClusterService_WatchView_FullMethodName:     all,
	ringmodv1.ClusterService_ReportGateway_FullMethodName: members,

	ringmodv1.PeerService_Announce_FullMethodName:          members,
	ringmodv1.PeerService_Digests_FullMethodName:           nodes,
	ringmodv1.PeerService_Keys_FullMethodName:              nodes,
	ringmodv1.PeerService_Tombstones_FullMethodName:        nodes,
	ringmodv1.PeerService_Outdate_FullMethodName:           nodes,
	ringmodv1.PeerService_Hosts_FullMethodName:             nodes,
	ringmodv1.PeerService_FollowModuleIndex_FullMethodName: nodes,
	ringmodv1.PeerService_Place_FullMethodName:             nodes,

	ringmodv1.EgressService_ExchangeEgress_FullMethodName: nodes,
	ringmodv1.SeedService_ForgetSeed_FullMethodName:       nodes,
	ringmodv1.SourceService_PingSource_FullMethodName:     nodes,
	ringmodv1.SourceService_ListSamples_FullMethodName:    nodes,

	// Status and Explain are read-only, and members relay them.
	ringmodv1.AdminService_Status_FullMethodName:   all,
	ringmodv1.AdminService_Explain_FullMethodName:  all,
	ringmodv1.AdminService_Drain_FullMethodName:    relays,
	ringmodv1.AdminService_SetState_FullMethodName: operators,
	ringmodv1.AdminService_Replicas_FullMethodName: operators,
	ringmodv1.AdminService_Purge_FullMethodName:    operators,
	ringmodv1.AdminService_Purges_FullMethodName:   operators,
	ringmodv1.AdminService_Scrub_FullMethodName:    relays,
	ringmodv1.AdminService_Audit_FullMethodName:    relays,
	ringmodv1.AdminService_Held_FullMethodName:     relays,
	ringmodv1.AdminService_Import_FullMethodName:   operators,
	ringmodv1.AdminService_Refresh_FullMethodName:  {Gateway, Node, Operator}, // a gateway sends it when it receives a push webhook
	ringmodv1.AdminService_Publish_FullMethodName:  {Gateway, Node, Operator}, // a gateway relays an upload after checking the client's token

	// Gateways filter the results of these methods to the modules that their client may read.
	ringmodv1.InventoryService_ListVersions_FullMethodName:  all,
	ringmodv1.InventoryService_ListModules_FullMethodName:   all,
	ringmodv1.InventoryService_ScanInventory_FullMethodName: nodes,
	ringmodv1.ImpactService_Vulns_FullMethodName:            all,
	ringmodv1.ImpactService_Uses_FullMethodName:             all,
	ringmodv1.ImpactService_Usage_FullMethodName:            all,
	ringmodv1.ImpactService_ScanRequirements_FullMethodName: nodes,
	ringmodv1.ImpactService_SyncFindings_FullMethodName:     nodes,

	ringmodv1.UsageService_RecordUsage_FullMethodName:         members,
	ringmodv1.UsageService_AcceptLostDownloads_FullMethodName: operators,

	ringmodv1.VulnDBService_GetVulnDB_FullMethodName: all,
	ringmodv1.VulnDBService_PutVulnDB_FullMethodName: operators,

	ringmodv1.GatewayService_CheckIn_FullMethodName: members,

	ringmodv1.SettingsService_ApplySettings_FullMethodName: operators,
	ringmodv1.SettingsService_EditTokens_FullMethodName:    operators,
	ringmodv1.SettingsService_ListTokens_FullMethodName:    operators,
	ringmodv1.SettingsService_GetSettings_FullMethodName:   operators,
	ringmodv1.SettingsService_SyncSettings_FullMethodName:  nodes,

	ringmodv1.ChangeService_ListChanges_FullMethodName: all, // gateways show the result only to admins
	ringmodv1.ChangeService_ReportFile_FullMethodName:  members,

	ringmodv1.DailyService_SyncDaily_FullMethodName: members,

	ringmodv1.BackupService_Backup_FullMethodName:  relays,
	ringmodv1.BackupService_Restore_FullMethodName: relays,

	ringmodv1.PlacementService_AcceptLostCopies_FullMethodName: operators,
	ringmodv1.TunnelService_Tunnel_FullMethodName:              operators,

	ringmodv1.BundleService_SyncTrees_FullMethodName: relays,

	ringmodv1.LicenseService_GetLicenses_FullMethodName: all,

	ringmodv1.AgeService_Ages_FullMethodName:       all,
	ringmodv1.AgeService_SyncAges_FullMethodName:   nodes,
	ringmodv1.AgeService_ExportAges_FullMethodName: relays,
	ringmodv1.AgeService_ImportAges_FullMethodName: relays,

	healthpb.Health_Check_FullMethodName: all,
	healthpb.Health_List_FullMethodName:  all,
	healthpb.Health_Watch_FullMethodName: all,

	reflectionpb.ServerReflection_ServerReflectionInfo_FullMethodName:      all,
	reflectionalphapb.ServerReflection_ServerReflectionInfo_FullMethodName: all,
}

func authorize(ctx context.Context, method string) error {
	id, ok := Caller(ctx)
	if !ok {
		return status.Error(codes.Unauthenticated, "no certificate")
	}
	if !slices.Contains(callers[method], id.Role) {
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
