"""Each test has an empty, real server. The fixture consul_client comes with txconsul."""

import time
from contextlib import closing
from http.client import HTTPConnection


def until(function):
    """Return the first true result of a function."""
    deadline = time.monotonic() + 60
    while not (result := function()):
        assert time.monotonic() < deadline, "no result in time"
        time.sleep(0.1)
    return result


def ask(instance, method):
    with closing(HTTPConnection(instance.address, instance.port, timeout=60)) as connection:
        connection.request(method, "/")
        return connection.getresponse().read().decode().strip()


def stop(process):
    process.terminate()
    assert process.wait(60) == 0


def test_registered_until_sigterm(consul_client, start):
    web = start("web.py", "0")
    (instance,) = until(lambda: consul_client.services.healthy("shop"))
    assert ask(instance, "GET") == "Opening soon."
    stop(web)
    assert consul_client.services.healthy("shop") == []


def test_settings_follow_keys(consul_client, start):
    output = start("settings.py").stdout
    assert "price=3" in output.readline()
    consul_client.kv.put("shop/settings/price", "4")
    assert "price=4" in output.readline()


def test_other_worker_takes_over(consul_client, start):
    workers = {name: start("worker.py", name) for name in ("anna", "ben")}
    election = consul_client.election("shop/leader")
    stop(workers.pop(until(election.leader)))
    consul_client.kv.put("shop/apples", "0")
    until(lambda: consul_client.kv.get("shop/apples").text == "5")
    assert election.leader() in workers


def test_sale_through_mesh(consul_client, start):
    kv, services = consul_client.kv, consul_client.services
    kv.put("shop/apples", "1")
    kv.put("shop/settings/price", "4")
    consul_client.intentions.put("shop", "stock", "allow")
    programs = start("stock.py"), start("shop.py", "0")
    (shop,) = until(lambda: services.healthy("stock") and services.healthy("shop"))
    assert ask(shop, "POST") == "One apple for 4 coins."
    assert ask(shop, "POST") == "Sold out."

    consul_client.intentions.put("shop", "stock", "deny")
    until(lambda: ask(shop, "POST") == "The stock cannot be reached.")

    kv.put("shop/settings/open", "no")
    until(lambda: not services.healthy("shop"))
    assert ask(shop, "POST") == "The shop is closed."

    for program in programs:
        stop(program)
    assert consul_client.request("GET", "/v1/agent/services").json() == {}
