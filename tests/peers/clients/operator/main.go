// Command operator runs a controller-runtime manager through the life of one object. The controller
// keeps a Secret in step with a ConfigMap, and cleans up under a finalizer.
package main

import (
	"context"
	"fmt"
	"log"
	"time"

	"github.com/go-logr/logr"
	core "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/errors"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/wait"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/builder"
	"sigs.k8s.io/controller-runtime/pkg/cache"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/controller/controllerutil"
	metrics "sigs.k8s.io/controller-runtime/pkg/metrics/server"
)

const (
	namespace = "operator"
	finalizer = "example.com/copy"
)

type copier struct{ ctrl.Manager }

func (c copier) Reconcile(ctx context.Context, request ctrl.Request) (done ctrl.Result, err error) {
	api, source := c.GetClient(), &core.ConfigMap{}
	if err := api.Get(ctx, request.NamespacedName, source); err != nil {
		return done, client.IgnoreNotFound(err)
	}
	secret := &core.Secret{ObjectMeta: meta.ObjectMeta{Namespace: namespace, Name: source.Name}}
	if source.DeletionTimestamp != nil {
		if err := client.IgnoreNotFound(api.Delete(ctx, secret)); err != nil {
			return done, err
		}
		controllerutil.RemoveFinalizer(source, finalizer)
		return done, api.Update(ctx, source)
	}
	if controllerutil.AddFinalizer(source, finalizer) {
		c.GetEventRecorder("copier").Eventf(source, nil, "Normal", "Adopted", "Adopt", "adopted")
		return done, api.Update(ctx, source)
	}
	_, err = controllerutil.CreateOrPatch(ctx, api, secret, func() error {
		secret.Data = map[string][]byte{"text": []byte(source.Data["text"])}
		return ctrl.SetControllerReference(source, secret, c.GetScheme())
	})
	return done, err
}

func main() {
	ctrl.SetLogger(logr.Discard())
	ctx := context.Background()
	manager, err := ctrl.NewManager(ctrl.GetConfigOrDie(), ctrl.Options{
		LeaderElection: true, LeaderElectionID: "copier", LeaderElectionNamespace: namespace,
		Metrics: metrics.Options{BindAddress: "0"},
		Cache:   cache.Options{DefaultNamespaces: map[string]cache.Config{namespace: {}}},
	})
	check(err)
	api, reader := manager.GetClient(), manager.GetAPIReader()
	check(api.Create(ctx, &core.Namespace{ObjectMeta: meta.ObjectMeta{Name: namespace}}))
	check(ctrl.NewControllerManagedBy(manager).For(&core.ConfigMap{}).
		Owns(&core.Secret{}).Owns(&core.Secret{}, builder.OnlyMetadata).Complete(copier{manager}))
	go func() { check(manager.Start(ctx)) }()

	source := &core.ConfigMap{
		ObjectMeta: meta.ObjectMeta{Namespace: namespace, Name: "greeting"},
		Data:       map[string]string{"text": "hello"},
	}
	key, secret := client.ObjectKeyFromObject(source), &core.Secret{}
	copied := func() bool {
		return reader.Get(ctx, key, secret) == nil && string(secret.Data["text"]) == source.Data["text"]
	}
	check(api.Create(ctx, source))
	await("created the copy", copied)
	patch := client.MergeFrom(source.DeepCopy())
	source.Data["text"] = "changed"
	check(api.Patch(ctx, source, patch))
	await("updated the copy", copied)
	check(api.Delete(ctx, secret))
	await("restored the copy", copied)
	await("recorded an event", func() bool {
		events := &core.EventList{}
		check(reader.List(ctx, events, client.MatchingFields{"involvedObject.uid": string(source.UID)}))
		return len(events.Items) > 0 && events.Items[0].Message == "adopted"
	})
	check(api.Delete(ctx, source))
	await("finalized", func() bool { return errors.IsNotFound(reader.Get(ctx, key, source)) })
}

func await(what string, holds func() bool) {
	probe := func(context.Context) (bool, error) { return holds(), nil }
	check(wait.PollUntilContextTimeout(context.Background(), 20*time.Millisecond, time.Minute, true, probe))
	fmt.Println(what)
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
