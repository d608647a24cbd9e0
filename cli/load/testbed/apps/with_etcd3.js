// Clients on Node's etcd3, which resumes watches and renewals by itself. application.py describes the commands.
const { once } = require("node:events");
const { createInterface } = require("node:readline");
const { Etcd3 } = require("etcd3");

const RETRY_PAUSE_MS = 200;
const clients = new Map();

async function open(name, endpoints) {
  const client = new Etcd3({
    hosts: endpoints.split(","),
    // Otherwise all clients of this process would share their connections.
    grpcOptions: { "grpc.use_local_subchannel_pool": 1 },
  });
  clients.set(name, client);
  const lease = client.lease(Number(process.env.TTL));
  lease.on("keepaliveFailed", (error) => console.log("ended", name, `renewal: ${error}`));
  lease.on("lost", (error) => console.log("error", name, `the library has given up the lease: ${error}`));
  await Promise.all([
    lease.put(`lease/${name}`).value(""),
    once(lease, "keepaliveSucceeded"),
    once(watch(name, 0), "connected"),
  ]);
  console.log("opened", name);
}

function watch(name, revision) {
  const watcher = clients.get(name).watch().key("/ticks/now").startRevision(revision).watcher();
  return watcher
    .on("put", (pair) => console.log("event", name, pair.value.toString()))
    .on("disconnected", (error) => console.log("ended", name, `watch: ${error}`))
    .on("error", (error) => {
      console.log("error", name, `watch: ${error}`);
      setTimeout(watch, RETRY_PAUSE_MS, name, watcher.lastRevision());
    });
}

async function call(verb, name, id) {
  const client = clients.get(name);
  const request = verb === "put" ? client.put(name).value(id) : client.get(name);
  try {
    await request.options({ deadline: Date.now() + 1000 * Number(process.env.TIMEOUT) }).exec();
    console.log("ok", name, id);
  } catch (error) {
    console.log("error", name, `${verb}: ${error}`);
  }
}

createInterface({ input: process.stdin })
  .on("line", (line) => {
    const [verb, name, argument] = line.split(" ");
    return verb === "open" ? open(name, argument) : call(verb, name, argument);
  })
  .on("close", () => process.exit());
