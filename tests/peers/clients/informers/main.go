// Command informers runs two client-go leaders, one after the other. Each prints what its informer
// sees of a Deployment. It accepts only protobuf, so it cannot fall back to JSON.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"time"

	apps "k8s.io/api/apps/v1"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/clientcmd"
	"k8s.io/client-go/tools/leaderelection"
	"k8s.io/client-go/tools/leaderelection/resourcelock"
)

const manifest = `{apiVersion: apps/v1, kind: Deployment, metadata: {name: web}, spec: {
  selector: {matchLabels: {app: web}},
  template: {metadata: {labels: {app: web}}, spec: {containers: [{name: web, image: web}]}}}}`

func main() {
	time.AfterFunc(2*time.Minute, func() { log.Fatal("timed out") })
	config := must(clientcmd.BuildConfigFromFlags("", os.Getenv("KUBECONFIG")))
	config.ContentType = runtime.ContentTypeProtobuf
	config.AcceptContentTypes = runtime.ContentTypeProtobuf
	client := must(kubernetes.NewForConfig(config))
	finished := make(chan bool)
	for _, name := range []string{"a", "b"} {
		ctx, resign := context.WithCancel(context.Background())
		go leaderelection.RunOrDie(ctx, leaderelection.LeaderElectionConfig{
			Lock: &resourcelock.LeaseLock{
				LeaseMeta:  meta.ObjectMeta{Namespace: "default", Name: "informers"},
				Client:     client.CoordinationV1(),
				LockConfig: resourcelock.ResourceLockConfig{Identity: name},
			},
			LeaseDuration: time.Minute, RenewDeadline: 30 * time.Second, RetryPeriod: time.Second,
			ReleaseOnCancel: true,
			Callbacks: leaderelection.LeaderCallbacks{
				OnStartedLeading: func(ctx context.Context) { lead(ctx, client); resign() },
				OnStoppedLeading: func() { finished <- true },
			},
		})
	}
	<-finished
	<-finished
}

func lead(ctx context.Context, client kubernetes.Interface) {
	fmt.Println("leading")
	api := client.AppsV1().Deployments("default")
	must(api.Patch(ctx, "web", types.ApplyPatchType, []byte(manifest), meta.PatchOptions{FieldManager: "test"}))
	seen := make(chan string, 8)
	report := func(what string, object any) {
		deployment := object.(*apps.Deployment)
		seen <- fmt.Sprintln(what, *deployment.Spec.Replicas, deployment.Generation)
	}
	factory := informers.NewSharedInformerFactory(client, 0)
	must(factory.Apps().V1().Deployments().Informer().AddEventHandler(cache.ResourceEventHandlerFuncs{
		AddFunc:    func(object any) { report("added", object) },
		UpdateFunc: func(_, object any) { report("updated", object) },
		DeleteFunc: func(object any) { report("deleted", object) },
	}))
	factory.Start(ctx.Done())
	fmt.Print(<-seen)
	scale := must(api.GetScale(ctx, "web", meta.GetOptions{}))
	scale.Spec.Replicas = 0
	must(api.UpdateScale(ctx, "web", scale, meta.UpdateOptions{}))
	fmt.Print(<-seen)
	must(0, api.Delete(ctx, "web", meta.DeleteOptions{}))
	fmt.Print(<-seen)
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
