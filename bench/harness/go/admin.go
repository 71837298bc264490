package main

import (
	"context"
	"io"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/metadata"
)

var adminLoads = map[string]methodLoad{
	"member-list": {callers: 16, operation: func(c *caller, ctx context.Context) {
		expect("the client URLs", len(must(c.client.MemberList(ctx)).Members[0].ClientURLs), 1)
	}},
	"status": {callers: 16, operation: func(c *caller, ctx context.Context) {
		expect("a leader is known", must(c.maintenance().Status(ctx, &pb.StatusRequest{})).Leader != 0, true)
	}},
	"alarm-list": {callers: 1, operation: func(c *caller, ctx context.Context) {
		expect("the alarms", len(must(c.client.AlarmList(ctx)).Alarms), 0)
	}},
	"downgrade": {callers: 1, operation: func(c *caller, ctx context.Context) {
		expectText(must(c.client.Downgrade(ctx, clientv3.DowngradeValidate, "3.6")).Version, "3.7")
	}},
	"hash-database": onStore(func(c *caller, ctx context.Context) {
		expect("there is a hash", must(c.maintenance().Hash(ctx, &pb.HashRequest{})).Hash != 0, true)
	}),
	"hash-kv": onStore(func(c *caller, ctx context.Context) {
		c.put(ctx) // so that no earlier hash is valid
		expect("the revision", must(c.maintenance().HashKV(ctx, &pb.HashKVRequest{})).HashRevision, c.revision)
	}),
	"snapshot": onStore(func(c *caller, ctx context.Context) {
		size := must(io.Copy(io.Discard, must(c.client.SnapshotWithVersion(ctx)).Snapshot))
		expect("the backup is larger than the values", size > int64(*storedKeys)*int64(*storedBytes), true)
	}),
	"defragment": onStore(func(c *caller, ctx context.Context) {
		must(c.maintenance().Defragment(ctx, &pb.DefragmentRequest{}))
		expectValues(must(c.client.Get(ctx, c.key)).Kvs, 1, *storedBytes)
	}),
	"login-first": {callers: 1, prepare: (*caller).resetPassword, isOnce: true,
		operation: func(c *caller, _ context.Context) { c.login("app") }},
	"login": asRoot(func(c *caller, _ context.Context) { c.login("root") }),
	"auth-switch": asRoot(func(c *caller, _ context.Context) {
		must(c.client.AuthDisable(c.login("root")))
		must(c.client.AuthEnable(context.Background()))
	}),
	"auth-status": asRoot(func(c *caller, ctx context.Context) {
		expect("authentication is enabled", must(c.client.AuthStatus(ctx)).Enabled, true)
	}),
	"user-add": asRoot(func(c *caller, ctx context.Context) {
		must(c.client.UserAddWithOptions(ctx, "new", "", &clientv3.UserAddOptions{NoPassword: true}))
		must(c.client.UserDelete(ctx, "new"))
	}),
	"user-password": asRoot(func(c *caller, ctx context.Context) {
		must(c.client.UserChangePassword(ctx, "app", "another password"))
	}),
	"user-grant": asRoot(func(c *caller, ctx context.Context) {
		must(c.client.UserGrantRole(ctx, "app", "root"))
		must(c.client.UserRevokeRole(ctx, "app", "root"))
	}),
	"user-get": asRoot(func(c *caller, ctx context.Context) {
		expect("the roles", len(must(c.client.UserGet(ctx, "app")).Roles), 1)
	}),
	"user-list": asRoot(func(c *caller, ctx context.Context) {
		expect("the users", len(must(c.client.UserList(ctx)).Users), 2)
	}),
	"role-add": asRoot(func(c *caller, ctx context.Context) {
		must(c.client.RoleAdd(ctx, "new"))
		must(c.client.RoleDelete(ctx, "new"))
	}),
	"role-grant": asRoot(func(c *caller, ctx context.Context) {
		must(c.client.RoleGrantPermission(ctx, "app", "new/", "new0", readWrite))
		must(c.client.RoleRevokePermission(ctx, "app", "new/", "new0"))
	}),
	"role-get": asRoot(func(c *caller, ctx context.Context) {
		expect("the permissions", len(must(c.client.RoleGet(ctx, "app")).Perm), 1)
	}),
	"role-list": asRoot(func(c *caller, ctx context.Context) {
		expect("the roles", len(must(c.client.RoleList(ctx)).Roles), 2)
	}),
}

const readWrite = clientv3.PermissionType(clientv3.PermReadWrite)

// maintenance uses the caller's connection, whereas the client's own methods open a new one for each call.
func (c *caller) maintenance() pb.MaintenanceClient {
	return pb.NewMaintenanceClient(c.client.ActiveConnection())
}

func onStore(request operation) methodLoad {
	return methodLoad{callers: 1, isSized: true, operation: request}
}

func asRoot(request operation) methodLoad {
	return methodLoad{callers: 1, prepare: (*caller).becomeRoot, operation: request}
}

// becomeRoot enables authentication, and adds root's token to all further calls.
func (c *caller) becomeRoot() {
	for _, name := range []string{"root", "app"} {
		must(c.client.UserAdd(ctx, name, name))
		must(c.client.RoleAdd(ctx, name))
		must(c.client.UserGrantRole(ctx, name, name))
	}
	must(c.client.RoleGrantPermission(ctx, "app", "app/", "app0", readWrite))
	must(c.client.AuthEnable(ctx))
	ctx = c.login("root")
}

var enabling sync.Once

// resetPassword gives the user a new hash, which no member has verified yet.
func (c *caller) resetPassword() {
	enabling.Do(c.becomeRoot)
	must(c.client.UserChangePassword(ctx, "app", "app"))
}

// login returns a context with a new token. A user's password is its name.
func (c *caller) login(name string) context.Context {
	token := must(c.client.Authenticate(context.Background(), name, name)).Token
	expect("there is a token", token != "", true)
	return metadata.AppendToOutgoingContext(context.Background(), "token", token)
}
