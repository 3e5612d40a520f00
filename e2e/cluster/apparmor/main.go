// Prints the AppArmor profile that containerd applies to pods by default, under the name in the first argument.
package main

import (
	"fmt"
	"log"
	"os"

	"github.com/containerd/containerd/v2/contrib/apparmor"
)

func main() {
	profile, err := apparmor.DumpDefaultProfile(os.Args[1])
	if err != nil {
		log.Fatal(err)
	}
	fmt.Print(profile)
}
