// Both clients for Node.js. Each format: a reference, a new version, and a change that is refused.
// Usage: node clients.mjs REGISTRY_URL
import assert from 'node:assert/strict'
import { createRequire } from 'node:module'

// Confluent's package loads the CommonJS build of the Protobuf library, and needs objects from that one.
const require = createRequire(import.meta.url)
const { create, createFileRegistry, createMutableRegistry, fromJson } = require('@bufbuild/protobuf')
const { FileDescriptorSetSchema } = require('@bufbuild/protobuf/wkt')
const confluent = require('@confluentinc/schemaregistry')
const { SchemaRegistry } = require('@kafkajs/confluent-schema-registry')

const url = process.argv[2]
const values = [{ item: { name: 'tea' } }, { item: { name: 'tea' }, count: 2 }]
const assertSame = (read, value) => assert.deepEqual([read.item.name, read.count], [value.item.name, value.count])

const avro = (name, ...fields) => JSON.stringify({ type: 'record', namespace: 'shop', name, fields })
const avroOrder = (...more) => avro('Order', { name: 'item', type: 'shop.Item' }, ...more)
const jsonOrder = (count) =>
  JSON.stringify({ type: 'object', properties: { item: { $ref: 'item.json' }, count }, additionalProperties: false })
const proto = (text) => `syntax = "proto3"; package shop; ${text}`
const protoOrder = (more) => proto(`import "item.proto"; message Order { Item item = 1; ${more} }`)

// The third order is incompatible.
const formats = {
  AVRO: {
    name: 'shop.Item',
    item: avro('Item', { name: 'name', type: 'string' }),
    orders: [avroOrder(), avroOrder({ name: 'count', type: 'int', default: 1 }), avroOrder({ name: 'count', type: 'string' })],
  },
  JSON: {
    name: 'item.json',
    item: JSON.stringify({ $id: 'item.json', type: 'object', properties: { name: { type: 'string' } } }),
    orders: [undefined, { type: 'integer' }, { type: 'string' }].map(jsonOrder),
  },
  PROTOBUF: {
    name: 'item.proto',
    item: proto('message Item { string name = 1; }'),
    orders: ['', 'int32 count = 2;', 'string count = 2;'].map(protoOrder),
  },
}

async function evolve(label, write, read) {
  for (const [index, value] of values.entries()) assertSame(await read(await write(index, value)), value)
  await assert.rejects(write(2, values[0]), /incompatible/)
  console.log(`ok ${label}`)
}

for (const [type, { name, item, orders }] of Object.entries(formats)) {
  const client = () => new SchemaRegistry({ host: url })
  const subject = `kafkajs-${type}`
  await client().register({ type, schema: item }, { subject: `${subject}-item` })
  const references = [{ name, subject: `${subject}-item`, version: 1 }]
  const write = async (index, value) => {
    const { id } = await client().register({ type, schema: orders[index], references }, { subject })
    return client().encode(id, value)
  }
  await evolve(subject, write, (bytes) => client().decode(bytes))
}

const serde = (kind, config = {}) => new confluent[kind](client(), confluent.SerdeType.VALUE, config)
const client = () => new confluent.SchemaRegistryClient({ baseURLs: [url] })

for (const [schemaType, kind] of [['AVRO', 'Avro'], ['JSON', 'Json']]) {
  const { name, item, orders } = formats[schemaType]
  const topic = `confluent-${schemaType}`
  await client().register(`${topic}-item`, { schemaType, schema: item })
  const references = [{ name, subject: `${topic}-item`, version: 1 }]
  const write = async (index, value) => {
    await client().register(`${topic}-value`, { schemaType, schema: orders[index], references })
    return serde(`${kind}Serializer`, { useLatestVersion: true }).serialize(topic, value)
  }
  await evolve(topic, write, (bytes) => serde(`${kind}Deserializer`).deserialize(topic, bytes))
}

// What protoc would generate.
function orderType(countType) {
  const field = (name, number, type, more) => ({ name, jsonName: name, number, type, label: 'LABEL_OPTIONAL', ...more })
  const file = (name, dependency, message) => ({ name, dependency, syntax: 'proto3', package: 'shop', messageType: [message] })
  const fields = [field('item', 1, 'TYPE_MESSAGE', { typeName: '.shop.Item' }), ...(countType ? [field('count', 2, countType)] : [])]
  const files = [
    file('node/item.proto', [], { name: 'Item', field: [field('name', 1, 'TYPE_STRING')] }),
    file('node/order.proto', ['node/item.proto'], { name: 'Order', field: fields }),
  ]
  return createFileRegistry(fromJson(FileDescriptorSetSchema, { file: files })).getMessage('shop.Order')
}

const topic = 'confluent-PROTOBUF'
const write = (index, value) => {
  const type = orderType([undefined, 'TYPE_INT32', 'TYPE_STRING'][index])
  const config = { autoRegisterSchemas: true, registry: createMutableRegistry(type) }
  return serde('ProtobufSerializer', config).serialize(topic, create(type, value))
}
await evolve(topic, write, (bytes) => serde('ProtobufDeserializer').deserialize(topic, bytes))
