// Uses the client that test_openapi.py generates. The argument is the agent's URL.
import * as api from "./api.js";

declare const process: { argv: string[] };

async function main() {
  api.defaults.baseUrl = process.argv[2];
  const written: boolean = await api.putKvByKey("shop/colour", new Blob(["red"]), { flags: 7 });
  await api.putAgentServiceRegister({ Name: "web", Port: 8080, Check: { TTL: "10m", Status: "warning" } });
  for (;;) {
    // The catalog may get the service a little later.
    const [instance] = await api.getHealthServiceByService("web", { consistent: true });
    const check = instance?.Checks?.find((each) => each.ServiceID === "web");
    if (check) return { written, port: instance.Service?.Port, status: check.Status };
  }
}

main().then((result) => console.log(JSON.stringify(result)));
