// Package fencelock provides distributed locks on Redis, Valkey, PostgreSQL, ZooKeeper, Kubernetes or a file. Processes
// on all hosts and in all languages can share a lock.
//
//	client, err := fencelock.Connect(ctx, "redis://localhost:6379/0")
//	if err != nil { … }
//	defer client.Close()
//
//	lease, err := client.Lock(ctx, "invoice-17")
//	if err != nil { … }
//	defer lease.Unlock(ctx)
//	write(lease.Context(), lease.Fence())
//
// A [Lease] is renewed in the background until it is unlocked. If it is lost, [Lease.Context] is cancelled before another
// client can get the lock. Its fencing token, [Lease.Fence], is larger than that of every earlier lease. Pass the token
// to the resource, and have the resource reject smaller ones.
// [Lease.Fenced] has Redis do that check, and [Lease.FencedFile] does it for a file.
//
// FencedFile and locks in files need fencelock's C library. Install it, and build with cgo and -tags fencelock_native.
//
// The glibc in your container must then be at least as new as that on the build machine. [Client.Module] says which
// engine a client uses. With [TLSConfig], it is always WebAssembly, and the client verifies PostgreSQL's certificate
// even with sslmode=require.
package fencelock
