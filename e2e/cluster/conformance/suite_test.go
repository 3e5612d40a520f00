// Links the network tests of the Kubernetes e2e suite into a test binary, and adds a test of dual-stack Services.
package conformance

import (
	"context"
	"flag"
	"net"
	"os"
	"testing"
	"time"

	"github.com/onsi/ginkgo/v2"
	"github.com/onsi/gomega"
	core "k8s.io/api/core/v1"
	"k8s.io/kubernetes/test/e2e/framework"
	"k8s.io/kubernetes/test/e2e/framework/service"
	"k8s.io/kubernetes/test/e2e/network"
	"k8s.io/utils/ptr"

	// Logs the events and pods of a failed test.
	_ "k8s.io/kubernetes/test/e2e/framework/debug/init"
)

func TestMain(m *testing.M) {
	framework.RegisterCommonFlags(flag.CommandLine)
	framework.RegisterClusterFlags(flag.CommandLine)
	flag.Parse()
	framework.AfterReadingAllFlags(&framework.TestContext)
	// IPv4 is the primary family of every test cluster.
	framework.TestContext.IPFamily = "ipv4"
	os.Exit(m.Run())
}

func TestConformance(t *testing.T) {
	gomega.RegisterFailHandler(framework.Fail)
	suite, reporter := framework.CreateGinkgoConfig()
	ginkgo.RunSpecs(t, "Sluice conformance", suite, reporter)
}

// The upstream tests create Services of the primary family only.
var _ = ginkgo.Describe("[sluice] LoadBalancers", func() {
	f := framework.NewDefaultFramework("dual-stack")
	f.NamespacePodSecurityLevel = "baseline"
	const timeout = 2 * time.Minute

	for _, policy := range []core.ServiceExternalTrafficPolicy{"Cluster", "Local"} {
		ginkgo.It("should serve both families of a dual-stack Service with policy "+string(policy), func(ctx context.Context) {
			jig := service.NewTestJig(f.ClientSet, f.Namespace.Name, "dual-stack")
			created, err := jig.CreateLoadBalancerService(ctx, timeout, func(s *core.Service) {
				s.Spec.IPFamilyPolicy = ptr.To(core.IPFamilyPolicyRequireDualStack)
				s.Spec.ExternalTrafficPolicy = policy
			})
			framework.ExpectNoError(err)
			_, err = jig.Run(ctx, nil)
			framework.ExpectNoError(err)

			port := int(created.Spec.Ports[0].Port)
			var isIPv4 []bool
			for _, ingress := range created.Status.LoadBalancer.Ingress {
				isIPv4 = append(isIPv4, net.ParseIP(ingress.IP).To4() != nil)
				seen, err := network.GetHTTPContent(ingress.IP, port, timeout, "/clientip")
				framework.ExpectNoError(err)
				gomega.Expect(isOwnAddress(seen)).To(gomega.Equal(policy == "Local"), "the pod saw the source %s", seen)
			}
			gomega.Expect(isIPv4).To(gomega.ConsistOf(true, false))
		})
	}
})

// Reports whether the host of HOST:PORT is an address of this client.
func isOwnAddress(hostPort string) bool {
	host, _, err := net.SplitHostPort(hostPort)
	framework.ExpectNoError(err)
	addresses, err := net.InterfaceAddrs()
	framework.ExpectNoError(err)
	for _, address := range addresses {
		if address.(*net.IPNet).IP.Equal(net.ParseIP(host)) {
			return true
		}
	}
	return false
}
